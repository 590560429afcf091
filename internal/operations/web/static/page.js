// Renews the overview every few seconds, while somebody looks at it and does not use it. A view can set its own number of seconds.
const interval = 1000 * (document.querySelector('main')?.dataset.renew || 5);

async function renew() {
  await update();
  setTimeout(renew, interval); // only after the answer, so that requests don't pile up when the database is slow
}

async function update() {
  const main = document.querySelector('main[data-renew]');
  if (document.hidden || main.contains(document.activeElement) || !getSelection().isCollapsed) return;
  try {
    const response = await fetch(location.href);
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const next = page.querySelector('main[data-renew]');
    if (!next) return location.reload(); // the session has ended, or there is an error to show
    main.replaceWith(next);
    document.title = page.title;
    document.querySelector('footer').replaceWith(page.querySelector('footer'));
  } catch {
    document.querySelector('#stale').hidden = false;
  }
}

if (document.querySelector('main[data-renew]')) setTimeout(renew, interval);

// After a change, reloading the page must not repeat it.
if (document.querySelector('[data-done]')) history.replaceState(null, '', 'audit');
