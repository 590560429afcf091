package integration_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	browserlog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// browser is a Chromium with one tab. Its test fails if a page logs an error, or loads something from another host.
type browser struct {
	tb  testing.TB
	ctx context.Context

	mutex    sync.Mutex
	problems []string
}

// openBrowser starts a headless Chromium that may only connect to host.
func openBrowser(tb testing.TB, host string) *browser {
	tb.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		tb.Fatal("there is no Chromium, which this test needs; to install it: scripts/install chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.UserDataDir(tb.TempDir()),
		chromedp.StartTimeout(stacktest.Timeout))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium refuses to run as root with its sandbox
	}
	ctx, stop := chromedp.NewExecAllocator(context.WithoutCancel(tb.Context()), options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	b := &browser{tb: tb, ctx: ctx}
	tb.Cleanup(func() {
		_ = chromedp.Cancel(ctx) // waits for the end of the process
		closeTab()
		stop()
		b.mutex.Lock()
		defer b.mutex.Unlock()
		for _, problem := range b.problems {
			tb.Error("in the browser: " + problem)
		}
	})
	err = chromedp.Listen(ctx, func(event any) {
		switch event := event.(type) {
		case *network.EventRequestWillBeSent:
			if u, err := url.Parse(event.Request.URL); err != nil || u.Host != host {
				b.addProblem("a request to another host: " + event.Request.URL)
			}
		case *runtime.EventExceptionThrown:
			b.addProblem(event.ExceptionDetails.Text)
		case *browserlog.EventEntryAdded:
			if event.Entry.Level == browserlog.EntryLevelError {
				b.addProblem(event.Entry.Text + " " + event.Entry.URL)
			}
		}
	})
	if err == nil {
		_, err = chromedp.Call(ctx, browserlog.Enable, cdp.Empty{})
	}
	if err == nil {
		_, err = chromedp.Call(ctx, network.Enable, network.EnableParams{})
	}
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

func (b *browser) addProblem(text string) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	b.problems = append(b.problems, text)
}

// do runs actions in the tab.
func (b *browser) do(actions ...chromedp.Action[chromedp.Void]) {
	b.tb.Helper()
	if err := chromedp.Do(b.ctx, actions...); err != nil {
		b.tb.Fatal(err)
	}
}

// click clicks the link or button with this text, and waits for the page with this heading.
func (b *browser) click(text, heading string) {
	b.tb.Helper()
	stacktest.Eventually(b.tb, "a click on "+text, func() bool { // it fails if the page renews itself at that moment
		return chromedp.Do(b.ctx, chromedp.Click(`//main//*[self::a or self::button][contains(., "`+text+`")]`)) == nil
	})
	b.see(heading)
}

// see waits until the page has a heading that contains text.
func (b *browser) see(text string) {
	b.tb.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, stacktest.Timeout)
	defer cancel()
	if err := chromedp.Do(ctx, chromedp.WaitVisible(`//*[self::h1 or self::h2][contains(., "`+text+`")]`)); err != nil {
		page, _ := chromedp.Run(b.ctx, chromedp.Text("body"))
		b.tb.Fatalf("no heading %q: %v\n%s", text, err, page)
	}
}

// awaitTrue waits until a JavaScript expression is true.
func (b *browser) awaitTrue(expression string) {
	b.tb.Helper()
	stacktest.Eventually(b.tb, expression, func() bool {
		isTrue, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](expression))
		return err == nil && isTrue
	})
}

// findBrokenWords is a script that returns the words which the page breaks in the middle, although they would fit on a line.
const findBrokenWords = `(() => {
	const broken = [], texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), range = document.createRange();
	while (texts.nextNode()) {
		for (const word of texts.currentNode.data.matchAll(/(?<![\w.])[\w.]{2,25}(?![\w.])/g)) {
			range.setStart(texts.currentNode, word.index);
			range.setEnd(texts.currentNode, word.index + word[0].length);
			const parts = [...range.getClientRects()];
			if (parts.some(part => part.top > parts[0].top + parts[0].height / 2)) broken.push(word[0]);
		}
	}
	return broken;
})()`

// checkLayout fails the test if the page is wider than the window, or breaks words. It also saves a picture.
func (b *browser) checkLayout(name string, width int64) {
	b.tb.Helper()
	if got, err := chromedp.Run(b.ctx, chromedp.Evaluate[int64]("document.documentElement.scrollWidth")); err != nil || got > width {
		b.tb.Errorf("%s is %d pixels wide in a window of %d; %v", name, got, width, err)
	}
	if words, err := chromedp.Run(b.ctx, chromedp.Evaluate[[]string](findBrokenWords)); err != nil || len(words) > 0 {
		b.tb.Errorf("%s breaks the words %q in a window of %d; %v", name, words, width, err)
	}
	b.picture(fmt.Sprintf("%d-%s", width, name))
}

// picture saves a picture of the whole page.
func (b *browser) picture(name string) {
	b.tb.Helper()
	image, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.WriteFile(filepath.Join(b.tb.ArtifactDir(), name+".png"), image, 0o600)
	}
	if err != nil {
		b.tb.Fatal(err)
	}
}

// A queue was not bound, and 300 events are stuck. Somebody on call sees it on the operations page, binds the queue, and redelivers them there.
// With -artifacts the test keeps a picture of each view.
//
//test:slow needs Chromium
func TestOperationsPageInABrowser(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	relay := o.relay("--api-token=a-token-of-some-length", "--backoff-base=1h", "--backoff-max=2h").ready()
	b := openBrowser(t, relay.httpAddr)
	l := newLedger()
	o.insert(l, "order.placed", 300)
	o.eventually("every event FAILED", func() bool { return o.count("select count(*) from "+o.events+" where status = 'FAILED'") == 300 })

	b.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate("http://"+relay.httpAddr+"/"))
	b.see("Sign in")
	b.picture("sign-in")
	b.do(chromedp.SendKeys("input[name=token]", "a-token-of-some-length\r"))
	b.see("300 events could not be sent (FAILED)")
	// The relay has just started, so the test makes up an hour for the chart. The relay's next report replaces it.
	o.exec(`update outbox.relays set report = jsonb_set(report, '{history}', (
		select jsonb_agg(jsonb_build_object('at', now() - n * interval '1 minute', 'published', (400 + 300 * sin(n / 9.0))::int,
			'failures', n / 50, 'backlog', n / 50, 'median_lag_seconds', 0.004, 'max_lag_seconds', case n % 17 when 3 then 4.2 else 0.02 end)) from generate_series(0, 59) n))`)
	b.do(chromedp.Reload())
	b.picture("overview")
	b.awaitTrue(`document.querySelector('.fault').getBoundingClientRect().bottom < 800`) // the counts and the charts are above it
	// A problem stays unfolded when the page renews itself.
	b.awaitTrue(`window.unfolded = document.querySelector('details'), unfolded.open = true`)
	b.awaitTrue(`!unfolded.isConnected && document.querySelector('details').open`)
	b.click("See the causes", "300 events")
	b.picture("failures")

	c := o.consume("order.placed")
	b.click("Redeliver them", "Redeliver 300 events?")
	b.picture("preview")
	b.do(chromedp.SendKeys("input[name=reason]", "queue bound"), chromedp.SendKeys("input[name=by]", "ann"))
	b.click("Redeliver 300 events", "300 events will be sent again")
	b.picture("result")
	o.reconcile(l, c)
	b.click("Overview", "All is well") // the page renews itself until then

	b.do(chromedp.Navigate("http://"+relay.httpAddr+"/ui/pauses"), chromedp.SendKeys("input[name=event_type]", "order.placed"),
		chromedp.SendKeys(`//form[.//input[@name="event_type"]]//input[@name="reason"]`, "wrong prices\r"))
	b.see("Event type order.placed is paused")
	b.picture("pauses")

	var id string
	if err := o.pool.QueryRow(t.Context(), "select id::text from "+o.events+" limit 1").Scan(&id); err != nil {
		t.Fatal(err)
	}
	o.exec(`insert into ` + o.events + ` (aggregate_type, aggregate_id, event_type, payload, status, waits_for, waits_on, ordering_key, holds_key, last_error)
		values ('order', '7', 'order.paid', '{}', 'DEAD', 'operator', null, 'order-7', true, '<script>alert(1)</script>'),
			('order', '7', 'order.paid', '{}', 'PENDING', 'key', 'order-7', 'order-7', true, null)`)
	o.exec(`insert into ` + o.events + ` (aggregate_type, aggregate_id, event_type, payload, status, waits_for, last_error) values
		('invoice', '1', 'invoice.sent', '{}', 'DEAD', 'operator', repeat('no queue is bound to exchange "outbox" ', 30)),
		('invoice', repeat('9', 255), 'invoice.sent', '{}', 'DEAD', 'operator', repeat('x', 300))`)
	for _, width := range []int64{1280, 390, 360} {
		b.do(chromedp.EmulateViewport(width, 740))
		if width == 360 {
			dark := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: "dark"}}}
			if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, dark); err != nil {
				t.Fatal(err)
			}
		}
		for name, path := range map[string]string{
			"overview": "", "failures": "failures", "events": "events?status=DEAD&status=PENDING", "event": "events/" + id,
			"held": "held", "pauses": "pauses", "audit": "audit", "preview": "change?action=discard&status=DEAD",
		} {
			b.do(chromedp.Navigate("http://" + relay.httpAddr + "/ui/" + path))
			b.checkLayout(name, width)
		}
	}
	if log := relay.log.String(); strings.Contains(log, "a-token-of") {
		t.Error("the token is in the log")
	}
}
