package dispatch

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// jobLog records which periodic jobs use the database.
type jobLog struct {
	*fakes
	jobs []string
}

func (l *jobLog) add(job string) error {
	l.locked(func() { l.jobs = append(l.jobs, job) })
	return nil
}

func (l *jobLog) Sweep(context.Context) (int, bool, error) { return 0, false, l.add("sweep") }
func (l *jobLog) PruneBookmarks(context.Context) error     { return l.add("bookmarks") }

// during returns the number of polls and the jobs of the next period.
func (l *jobLog) during(period time.Duration) (polls int, jobs []string) {
	l.locked(func() { l.claims, l.checks, l.jobs = 0, 0, nil })
	time.Sleep(period)
	l.locked(func() {
		polls, jobs = l.claims, slices.Concat(l.jobs, slices.Repeat([]string{"takeover"}, l.checks))
	})
	return polls, jobs
}

func TestIdleRelayIsSilentBetweenScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &jobLog{fakes: &fakes{ready: opened(), verdict: event.Acked}}
		table := l.table()
		table.Held = l
		table.SaveReport = func(context.Context, event.Report) error { return l.add("report") }
		table.Prune = func(context.Context) (scanner.PruneResult, time.Duration, error) {
			return scanner.PruneResult{}, time.Minute, l.add("prune")
		}
		r := New(Options{
			ScanInterval: time.Hour, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
		}, table, l, nil)
		go r.Run(t.Context())
		time.Sleep(10 * time.Second)
		turns := map[string]int{}
		for range 8 {
			if polls, jobs := l.during(time.Hour - 11*time.Second); polls+len(jobs) > 0 {
				t.Fatalf("between two scans: %d polls and %v", polls, jobs)
			}
			polls, jobs := l.during(11 * time.Second)
			if polls != 1 || len(jobs) != 1 {
				t.Fatalf("at a scan: %d polls and %v", polls, jobs)
			}
			turns[jobs[0]]++
		}
		if len(turns) != 4 {
			t.Errorf("not every job had a turn: %v", turns)
		}
		for range 5 {
			l.locked(func() { l.pending = make([]event.Event, 1) })
			r.requestPoll()
			if _, jobs := l.during(5100 * time.Millisecond); !slices.Contains(jobs, "sweep") {
				t.Errorf("no sweep while events flow: %v", jobs)
			}
		}
		if _, jobs := l.during(idleAfter); !slices.Contains(jobs, "report") {
			t.Errorf("no report after the last event: %v", jobs)
		}
	})
}
