package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// fakes implements the parts of Table, and Broker. Tests can make it fail at any moment, which real servers can't.
type fakes struct {
	mu      sync.Mutex
	pending []event.Event
	bulk    int // number of bulk events that wait
	claims  int
	marked  []event.Mark

	claimErr error
	markErr  error
	marks    int
	lost     int // number of events whose lease Mark reports as lost
	verdict  event.Verdict
	mute     bool          // whether no confirm comes
	frozen   bool          // whether claims get no answer
	slow     time.Duration // the duration of a full scan
	scanned  int           // the number of full scans that were finished
	ready    chan struct{}

	suspects        []event.Event
	renewals        int
	slowMaintenance time.Duration // the duration of Prune and TakeOver
	expireErr       error
	takeovers       int  // calls of TakeOver that may expire leases
	checks          int  // all calls of TakeOver
	hasClaims       bool // whether another relay has claimed events
	released        []string
}

func (f *fakes) table() Table {
	return Table{Outbox: f, Leases: f, Held: f, Refusals: f, Prune: f.Prune, SaveReport: f.SaveReport}
}

func (f *fakes) PruneBookmarks(context.Context) error { return nil }

func (f *fakes) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakes) ClaimNew(ctx context.Context, fromStart bool, limit scanner.Limit) (c scanner.Claim, l scanner.DatabaseState, err error) {
	if f.frozen {
		<-ctx.Done()
		return c, l, ctx.Err()
	}
	if fromStart {
		select {
		case <-time.After(f.slow):
			f.locked(func() { f.scanned++ })
		case <-ctx.Done():
			return c, l, ctx.Err()
		}
	}
	f.locked(func() {
		f.claims++
		if err = f.claimErr; err != nil {
			return
		}
		n := min(limit.Events, len(f.pending))
		c = scanner.Claim{ID: uuid.New(), Events: f.pending[:n], More: n == limit.Events}
		f.pending = f.pending[n:]
		l.MayHaveClaims = n > 0 || f.hasClaims
		if len(f.suspects) > 0 {
			l.DueLanes = append(l.DueLanes, scanner.ClaimLane)
		}
		if f.bulk > 0 {
			l.DueLanes = append(l.DueLanes, scanner.CapacityLane)
		}
	})
	return c, l, err
}

func (f *fakes) Scan(ctx context.Context) (bool, error) {
	_, _, err := f.ClaimNew(ctx, true, scanner.Limit{})
	return false, err
}

func (f *fakes) ClaimNotified(context.Context, scanner.Limit) (c scanner.Claim, _ error) {
	f.locked(func() {
		if len(f.pending) == 1 {
			c, f.pending = scanner.Claim{ID: uuid.New(), Events: f.pending}, nil
		}
	})
	return c, nil
}

func (f *fakes) ClaimDue(_ context.Context, lane scanner.Lane, suspects bool, limit scanner.Limit) (c scanner.Claim, hasSuspects bool, _ error) {
	f.locked(func() {
		if lane == scanner.CapacityLane {
			c = scanner.Claim{ID: uuid.New(), Events: make([]event.Event, min(limit.Events, f.bulk)), More: true}
			f.bulk -= len(c.Events)
		} else if hasSuspects = len(f.suspects) > 0; hasSuspects && suspects {
			c, f.suspects = scanner.Claim{ID: uuid.New(), Events: f.suspects[:1], More: true}, f.suspects[1:]
		}
	})
	return c, hasSuspects, nil
}

func (f *fakes) Mark(_ context.Context, s []event.Mark) (left map[uuid.UUID]error, err error) {
	f.locked(func() {
		f.marks++
		if err = f.markErr; err == nil {
			f.marked = append(f.marked, s...)
			left = map[uuid.UUID]error{}
			for i := range f.lost {
				left[s[i].ID] = scanner.ErrLeaseLost
			}
		}
	})
	return left, err
}

func (f *fakes) RetryWaiting(context.Context, event.WaitingFilter) (int, error) {
	return 0, nil
}

func (f *fakes) Release(_ context.Context, keys []string) (int, error) {
	f.locked(func() { f.released = append(f.released, keys...) })
	return 0, nil
}

func (f *fakes) Sweep(context.Context) (int, bool, error) { return 0, false, nil }

func (f *fakes) ResumeEvents(context.Context) (int, bool, error) { return 0, false, nil }

func (f *fakes) MoveBookmarks(context.Context) error { return nil }

func (f *fakes) RenewLeases(context.Context, []scanner.ClaimedEvent) (err error) {
	f.locked(func() { f.renewals++; err = f.markErr })
	return err
}

func (f *fakes) TakeOver(_ context.Context, expireLeases bool) (result scanner.Takeover, err error) {
	f.locked(func() {
		f.checks++
		if expireLeases {
			f.takeovers++
		}
		result.HasClaims, err = f.hasClaims, errors.Join(f.markErr, f.expireErr)
	})
	time.Sleep(f.slowMaintenance)
	return result, err
}

func (f *fakes) Prune(context.Context) (scanner.PruneResult, time.Duration, error) {
	time.Sleep(f.slowMaintenance)
	return scanner.PruneResult{}, time.Minute, nil
}
func (f *fakes) MarkRefused(context.Context) (int, error) { return 0, nil }
func (f *fakes) CountRefused() (int, error)               { return 0, nil }
func (f *fakes) NewlyRefused() []event.Refusal            { return nil }

func (f *fakes) SaveReport(context.Context, event.Report) error { return nil }

func (f *fakes) Ready() <-chan struct{} { return f.ready }

// Publish returns outcomes with f.verdict at once. With f.mute, or if the first event has the type "mute", the outcomes are Unknown at the
// end of ctx.
func (f *fakes) Publish(sending context.Context, events []event.Event) Await {
	unsent := sending.Err() != nil
	mute := f.mute || events[0].Type == "mute"
	return func(ctx context.Context) []event.Outcome {
		outcomes := make([]event.Outcome, len(events))
		if unsent {
			return outcomes
		}
		verdict := f.verdict
		if mute {
			<-ctx.Done()
			verdict = event.Unknown
		}
		for i := range outcomes {
			outcomes[i].Verdict = verdict
		}
		return outcomes
	}
}

func (f *fakes) count(status event.Status) (n int) {
	f.locked(func() {
		for _, s := range f.marked {
			if s.Status == status {
				n++
			}
		}
	})
	return n
}

func opened() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// run starts a relay in a synctest bubble. stop ends it, and returns how long that took and how many events were left unmarked.
func run(t *testing.T, f *fakes) (stop func() (took time.Duration, unmarked int)) {
	t.Helper()
	r := New(Options{
		ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Grace: 20 * time.Second, Policy: policy,
		MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
		Logger: slog.New(slog.DiscardHandler), Metrics: newTestMetrics(),
	}, f.table(), f, nil)
	ctx, cancel := context.WithCancel(t.Context())
	returned := make(chan int, 1)
	go func() { returned <- r.Run(ctx) }()
	return func() (time.Duration, int) {
		began := time.Now()
		cancel()
		unmarked := <-returned
		return time.Since(began), unmarked
	}
}

func TestMarkingIsRetriedUntilTheDatabaseWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 25), verdict: event.Acked, markErr: errors.New("away")}
		stop := run(t, f)
		time.Sleep(10 * time.Minute)
		f.locked(func() {
			if f.marks < 100 || f.marks > 300 {
				t.Errorf("tried %d times in ten minutes", f.marks)
			}
			f.markErr = nil
		})
		time.Sleep(10 * time.Second)
		if n := f.count(event.Published); n != 25 {
			t.Errorf("%d PUBLISHED, want 25", n)
		}
		if took, unmarked := stop(); unmarked != 0 || took > time.Second {
			t.Errorf("ended with %d events unmarked after %s", unmarked, took)
		}
	})
}

// A relay without a session is taken over long before its lease ends.
func TestLostLeaseIsLoggedAfterAnOutageOfAnyLength(t *testing.T) {
	for _, away := range []time.Duration{2 * time.Second, 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			f := &fakes{markErr: errors.New("away"), lost: 1}
			r := New(Options{
				Lease: time.Minute, Policy: policy, Metrics: newTestMetrics(),
				Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}, f.table(), f, nil)
			ctx, cancel := context.WithCancel(t.Context())
			go periodic.Run(ctx, r.jobs()...)
			go periodic.Run(ctx, r.renewJob())
			time.AfterFunc(away, func() { f.locked(func() { f.markErr = nil }) })
			sent := batchOf(1)
			sent.reason, sent.outcomes = ReasonStart, []event.Outcome{{Verdict: event.Acked}}
			r.window.add(sent)
			r.markBatches(ctx, []*batch{sent}, r.newRetry("marking"))
			cancel()
			synctest.Wait()
			if !strings.Contains(log.String(), "lease lost") {
				t.Errorf("away for %s: no lost lease in the log:\n%s", away, log.String())
			}
		})
	}
}

func TestUnmarkedEventsAreCountedAtTheEndOfTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 5), verdict: event.Acked, markErr: errors.New("away")}
		stop := run(t, f)
		time.Sleep(time.Minute)
		took, unmarked := stop()
		if unmarked != 5 || took != 20*time.Second {
			t.Errorf("ended with %d events unmarked after %s, want 5 at the end of the grace", unmarked, took)
		}
	})
}

func TestFailedClaimsAreRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), claimErr: errors.New("away")}
		stop := run(t, f)
		time.Sleep(10 * time.Minute)
		f.locked(func() {
			if f.claims < 100 || f.claims > 300 {
				t.Errorf("%d claims in ten minutes", f.claims)
			}
		})
		if took, unmarked := stop(); unmarked != 0 || took > time.Second {
			t.Errorf("ended with %d events unmarked after %s", unmarked, took)
		}
	})
}

// With a longer lease claims have more time, so that very large events can be claimed.
func TestClaimTimeoutDependsOnTheLease(t *testing.T) {
	for lease, want := range map[time.Duration]time.Duration{time.Minute: 15 * time.Second, 20 * time.Minute: 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakes{frozen: true}
			r := New(Options{Lease: lease, Metrics: newTestMetrics()}, f.table(), f, nil)
			began := time.Now()
			_, _, err := newDispatcher(r).claimNew(t.Context(), false, scanner.Limit{})
			if took := time.Since(began); took != want || err == nil || !strings.Contains(err.Error(), "--lease") {
				t.Errorf("a lease of %s: %v after %s, want an error that names --lease after %s", lease, err, took, want)
			}
		})
	}
}

func TestSlowFullScanFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), slow: time.Minute}
		stop := run(t, f)
		time.Sleep(time.Hour)
		stop()
		if f.scanned == 0 {
			t.Errorf("%d claims in an hour, and no full scan was finished", f.claims)
		}
	})
}

func TestNothingIsClaimedWhileTheBrokerIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: make(chan struct{}), pending: make([]event.Event, 5), verdict: event.Acked}
		stop := run(t, f)
		time.Sleep(time.Hour)
		f.locked(func() {
			if f.claims != 0 {
				t.Errorf("%d claims", f.claims)
			}
		})
		close(f.ready)
		time.Sleep(10 * time.Millisecond)
		if n := f.count(event.Published); n != 5 {
			t.Errorf("%d PUBLISHED, want 5", n)
		}
		if _, unmarked := stop(); unmarked != 0 {
			t.Errorf("%d unmarked", unmarked)
		}
	})
}

// If no confirms come, the relay stops claiming when the window is full. At the end it hands all events back within the grace.
func TestStopWaitsForConfirmsAndThenHandsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 100), mute: true}
		stop := run(t, f)
		time.Sleep(time.Minute)
		f.locked(func() {
			if left := len(f.pending); left != 60 {
				t.Errorf("%d left unclaimed, want 60: 40 may be in flight", left)
			}
		})
		took, unmarked := stop()
		if unmarked != 0 || took != 15*time.Second {
			t.Errorf("ended with %d events unmarked after %s, want three quarters of the grace", unmarked, took)
		}
		if n := f.count(event.Pending); n != 40 {
			t.Errorf("%d handed back, want 40", n)
		}
		for _, s := range f.marked {
			if !s.IgnoreAttempt {
				t.Error("an attempt was counted")
			}
		}
	})
}

func newTestMetrics() *Metrics {
	return NewMetrics(prometheus.NewRegistry(), NewHistograms(prometheus.NewRegistry()))
}
