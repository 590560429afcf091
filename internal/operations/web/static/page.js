// Renews the overview every few seconds, while somebody looks at it and does not use it. A view can set its own number of seconds.
const interval = 1000 * (document.querySelector('main')?.dataset.renew || 5);

async function renew() {
  await update();
  setTimeout(renew, interval); // only after the answer, so that requests don't pile up when the database is slow
}

async function update() {
  const main = document.querySelector('main[data-renew]');
  const isInUse = main.contains(document.activeElement) && !document.activeElement.matches('summary');
  if (document.hidden || isInUse || !getSelection().isCollapsed) return;
  try {
    const response = await fetch(location.href);
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const next = page.querySelector('main[data-renew]');
    if (!next) return location.reload(); // the session has ended, or there is an error to show
    replace(main, next);
    document.title = page.title;
    document.querySelector('footer').replaceWith(page.querySelector('footer'));
  } catch {
    document.querySelector('#stale').hidden = false;
  }
}

// Replaces the content. Problems that were unfolded stay so, and keep the focus.
function replace(main, next) {
  const old = [...main.querySelectorAll('details')];
  const focused = document.activeElement.closest('details');
  main.replaceWith(next);
  for (const details of next.querySelectorAll('details')) {
    const i = old.findIndex(d => d.dataset.key === details.dataset.key);
    if (i < 0) continue;
    const [before] = old.splice(i, 1); // several problems can have the same key
    details.open = before.open;
    if (before === focused) details.querySelector('summary').focus({ preventScroll: true });
  }
}

if (document.querySelector('main[data-renew]')) setTimeout(renew, interval);

// After a change, reloading the page must not repeat it.
if (document.querySelector('[data-done]')) history.replaceState(null, '', 'audit');
