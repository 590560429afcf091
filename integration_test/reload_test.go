package integration_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// SIGHUP changes what can be changed, names what can't, and changes nothing if the file is wrong.
func TestSettingsChangeWhileTheRelayRuns(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	file := filepath.Join(t.TempDir(), "relay.yaml")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("scan-interval: 1h\nlog-level: info\nbatch-size: 10\n")
	port, err := stack.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	relay := o.start(append([]string{"run", "--config=" + file, "--log-format=json", "--http-addr=" + addr}, o.flags()...)...)
	relay.httpAddr = addr
	relay.ready()

	reload := func(text string, said ...string) {
		t.Helper()
		mark := len(relay.log.String())
		write(text)
		relay.signal(syscall.SIGHUP)
		for _, want := range said {
			o.eventually(want, func() bool { return strings.Contains(relay.log.String()[mark:], want) })
		}
	}
	interval := func(want float64) {
		t.Helper()
		if got := relay.metric("outbox_scan_interval_seconds"); got != want {
			t.Errorf("scan interval %v s, want %v", got, want)
		}
	}
	interval(3600)
	reload("scan-interval: 1h\nlog-level: info\nbatch-size: 10\n", "settings read again: nothing has changed")
	reload("scan-interval: 200ms\nlog-level: info,relay=debug\nbatch-size: 20\n",
		`"msg":"scan interval changed","scan_interval":"200ms","was":"1h0m0s"`, "log level changed",
		`only scan-interval and log-level change while the relay runs","settings":["batch-size"]`)
	interval(0.2)
	statusSays := func(want string) {
		t.Helper()
		o.eventually("status says "+want, func() bool {
			_, said := o.run("status", "--schema="+o.schema)
			return strings.Contains(said, want)
		})
	}
	statusSays("200ms (now)")
	l := newLedger()
	o.exec("alter table " + o.events + " disable trigger events_notify")
	o.insert(l, "unrung", 1)
	o.reconcile(l, c) // found by the scan
	statusSays("First mend the notifications")
	o.eventually("the relay logs at debug level", func() bool {
		return strings.Contains(relay.log.String(), `"level":"DEBUG","msg":"claimed","component":"relay"`)
	})
	reload("scan-interval: 10s\nlog-level: loud\nbatch-size: [1\n", "settings not changed, because the new settings are wrong")
	reload("scan-interval: 10s\nlog-level: loud\n", `\"loud\"`)
	interval(0.2)
	relay.stop()
}

func TestStatusTellsHowEachRelayFindsItsEvents(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	relay := o.relay().ready()
	o.eventually("it has reported", func() bool {
		_, said := o.run("status", "--schema="+o.schema)
		return regexp.MustCompile(`(?s)published none.*\n5s \(now\) +5s +34\n.*\nKeep 5s`).MatchString(said)
	})
	relay.stop()
}

// The names, types and labels that dashboards and alerts count on.
func TestMetricsThatArePromised(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	relay := o.relay("--pprof").ready()
	var page string
	o.eventually("events are counted", func() bool {
		_, page = relay.get("/metrics")
		return strings.Contains(page, `outbox_events{status="DISCARDED"} 0`)
	})
	for name, kind := range map[string]string{
		"outbox_events": "gauge", "outbox_oldest_pending_age_seconds": "gauge", "outbox_published_total": "counter",
		"outbox_wakeups_total": "counter", "outbox_events_claimed_total": "counter", "outbox_missed_notifications_total": "counter",
		"outbox_delivery_lag_seconds": "histogram", "outbox_confirm_seconds": "histogram", "outbox_claim_seconds": "histogram",
		"outbox_claims_lost_total": "counter", "outbox_in_flight_events": "gauge", "outbox_listener_connected": "gauge",
		"outbox_broker_connected": "gauge", "outbox_broker_blocked": "gauge", "outbox_publish_failures_total": "counter",
		"outbox_dead_total": "counter", "outbox_scan_interval_seconds": "gauge", "outbox_listener_echo_seconds": "gauge",
		"outbox_owner": "gauge",
	} {
		if !strings.Contains(page, "# TYPE "+name+" "+kind+"\n") {
			t.Errorf("there is no %s %s", kind, name)
		}
	}
	for _, series := range []string{
		`outbox_events{status="PENDING"}`, `outbox_wakeups_total{reason="scan"}`, `outbox_delivery_lag_seconds_count{reason="notify"}`,
		`outbox_dead_total{reason="taken_over"}`, `outbox_publish_failures_total{reason="nacked"}`,
	} {
		if !strings.Contains(page, "\n"+series+" ") {
			t.Errorf("there is no %s", series)
		}
	}
	if status, _ := relay.answer("/debug/pprof/goroutine?debug=1"); status != 200 {
		t.Errorf("--pprof: status %d", status)
	}
	if status, _ := relay.answer("/debug/pprof/cmdline"); status != 404 {
		t.Errorf("the command line is shown: status %d", status)
	}
	relay.stop()
}
