package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// maxFindingsPrinted is the maximum number of findings in the report. The timeline contains all.
const maxFindingsPrinted = 30

func (w *harness) report(s totals, faultsTook time.Duration) {
	out := tabwriter.NewWriter(w.o.out, 0, 0, 2, ' ', 0)
	defer func() { _ = out.Flush() }()
	kind := "classic"
	if w.o.quorum {
		kind = "quorum"
	}
	fmt.Fprintf(out, "seed %d, %s of faults, %s queue, 2 to %d relays, outboxes: %d\n\n",
		w.o.seed, faultsTook.Round(time.Second), kind, w.o.relays, len(w.outboxes))
	fmt.Fprintln(out, "fault\ttimes\trecovered after, median\tlongest")
	times, recoveries := w.byKind()
	for _, kind := range slices.Sorted(maps.Keys(times)) {
		fmt.Fprintf(out, "%s\t%d\t%s\t%s\n", kind, times[kind], percentile(recoveries[kind], 50), percentile(recoveries[kind], 100))
	}
	w.ledger.mu.Lock() // because the consumers still run
	defer w.ledger.mu.Unlock()
	fmt.Fprintln(out)
	for _, line := range []struct {
		what  string
		value any
	}{
		{"events committed", s.committed},
		{"of these with an ordering key", s.ordered},
		{"not handled in the order of their key", w.countFindings("OUT OF ORDER")},
		{"events rolled back", s.rolledBack},
		{"messages delivered", w.ledger.received},
		{"lost", w.countFindings("LOST")},
		{"invented", w.countFindings("INVENTED")},
		{"in another queue or under another name", w.countFindings("WRONG")},
		{"effects not exactly once", w.countFindings("EFFECTS")},
		{"duplicates delivered", w.ledger.duplicates},
		{"duplicated by a relay", s.relayRepeats},
		{"events repeated without a fault or takeover that explains it", w.countFindings("REPEATED")},
		{"handed out again by the broker", w.ledger.redelivered},
		{"events with more than one attempt", s.retried},
		{"of these without a fault that explains it", w.countFindings("RETRIED")},
		{"most attempts of one event", s.mostAttempts},
		{"longest recovery", percentile(slices.Concat(slices.Collect(maps.Values(recoveries))...), 100)},
		{"drained after the last fault in", s.drained.Round(10 * time.Millisecond)},
		{"takeovers", s.takeovers},
		{"takeovers that no fault explains", len(s.unexplainedAt)},
		{"their times", cmp.Or(strings.Join(s.unexplainedAt, " "), "-")},
		{"relay processes", w.relayGroup.starts},
	} {
		fmt.Fprintf(out, "%s\t%v\n", line.what, line.value)
	}
	if len(w.findings) > 0 {
		fmt.Fprintln(out, "\nFailed checks:")
		for _, finding := range w.findings[:min(len(w.findings), maxFindingsPrinted)] {
			fmt.Fprintln(out, "- "+finding)
		}
		if more := len(w.findings) - maxFindingsPrinted; more > 0 {
			fmt.Fprintf(out, "- and %d more, see timeline.log\n", more)
		}
	}
}

// countFindings returns the number of findings that begin with prefix.
func (w *harness) countFindings(prefix string) int {
	return len(slices.DeleteFunc(slices.Clone(w.findings), func(finding string) bool { return !strings.HasPrefix(finding, prefix) }))
}

// byKind returns how often each kind of fault has happened, and the recoveries from it. If there were two faults at the same time, both are
// counted, but the recovery belongs to the kind "two at once".
func (w *harness) byKind() (times map[string]int, recoveries map[string][]time.Duration) {
	times, recoveries = map[string]int{}, map[string][]time.Duration{}
	for _, e := range w.episodes {
		kinds := e.kinds
		if len(kinds) > 1 {
			kinds = append([]string{"two at once"}, kinds...)
		}
		for _, kind := range kinds {
			times[kind]++
		}
		if e.recovery >= 0 {
			recoveries[kinds[0]] = append(recoveries[kinds[0]], e.recovery)
		}
	}
	return times, recoveries
}

func percentile(values []time.Duration, p float64) string {
	if len(values) == 0 {
		return "-"
	}
	return kit.Percentile(values, p).Round(time.Millisecond).String()
}
