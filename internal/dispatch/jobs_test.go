package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	client "github.com/prometheus/client_model/go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
)

// Slow maintenance must not delay the renewal of leases, because other relays would take over the events.
func TestLeasesAreRenewedDuringSlowPruning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 5), mute: true, slowMaintenance: time.Hour}
		stop := run(t, f)
		time.Sleep(10 * time.Minute)
		f.locked(func() {
			if f.renewals < 39 { // one each quarter of the lease, which is a minute
				t.Errorf("%d renewals in ten minutes", f.renewals)
			}
		})
		stop()
	})
}

// A read-only database answers queries, but nobody can renew a lease. When it accepts writes again, the relays whose leases have expired
// are alive, and need a moment to renew them.
func TestNoTakeoverWhileTheDatabaseIsReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lease = time.Minute
		f := &fakes{hasClaims: true}
		r := New(Options{Lease: lease, Metrics: newTestMetrics(), Logger: slog.New(slog.DiscardHandler)}, f.table(), f, nil)
		ctx, cancel := context.WithCancel(t.Context())
		go periodic.Run(ctx, append(r.jobs(), r.leaseJobs()...)...)
		signal(r.mayHaveClaims)
		takeovers := func(during time.Duration) (n int) {
			f.locked(func() { n = f.takeovers })
			time.Sleep(during)
			f.locked(func() { n = f.takeovers - n })
			return n
		}
		if takeovers(2*lease) == 0 {
			t.Error("none while all is well")
		}
		f.locked(func() { f.markErr = errors.New("cannot execute UPDATE in a read-only transaction") })
		time.Sleep(lease + time.Second) // so that nothing else happens at the same moment as what follows
		if n := takeovers(lease); n > 0 {
			t.Errorf("%d while the database is read-only", n)
		}
		f.locked(func() { f.markErr = nil })
		if n := takeovers(lease/2 - time.Millisecond); n > 0 { // from half of the lease on, a takeover is allowed
			t.Errorf("%d before the others could renew their leases", n)
		}
		if takeovers(lease) == 0 {
			t.Error("none after the others could renew their leases")
		}
		cancel()
		synctest.Wait()
	})
}

// A failure to take over events that lasts must be logged above the level debug.
func TestFailedTakeoversAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		f := &fakes{expireErr: errors.New("permission denied")}
		r := New(Options{Lease: time.Minute, Metrics: newTestMetrics(), Logger: slog.New(slog.NewTextHandler(&log, nil))}, f.table(), f, nil)
		ctx, cancel := context.WithCancel(t.Context())
		go periodic.Run(ctx, append(r.jobs(), r.leaseJobs()...)...)
		signal(r.mayHaveClaims)
		time.Sleep(5 * time.Minute)
		cancel()
		synctest.Wait()
		if n := strings.Count(log.String(), "can't take over events"); n < 3 || n > 6 {
			t.Errorf("logged %d times in five minutes:\n%s", n, log.String())
		}
	})
}

func value(t *testing.T, c prometheus.Counter) float64 {
	t.Helper()
	var m client.Metric
	if err := c.Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.Counter.GetValue()
}

func TestEventWhoseLeaseWasLostIsNotCountedAsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), verdict: event.Acked, lost: 1}
		for range 5 {
			f.pending = append(f.pending, event.Event{ID: uuid.New()})
		}
		metrics := newTestMetrics()
		r := New(Options{
			ScanInterval: time.Second, BatchSize: 10, Lease: time.Minute, Policy: policy, MaxInFlight: 40, MaxInFlightBytes: 1 << 20,
			Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
		}, f.table(), f, nil)
		ctx, cancel := context.WithCancel(t.Context())
		go r.Run(ctx)
		time.Sleep(time.Minute)
		cancel()
		synctest.Wait()
		if published, lost := value(t, metrics.Published), value(t, metrics.LeaseLost); published != 4 || lost != 1 {
			t.Errorf("%v published and %v lost, want 4 and 1", published, lost)
		}
	})
}

// A suspect is published alone, but other events must not wait for a confirm that does not come.
func TestUnconfirmedSuspectDoesNotDelayOtherEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), verdict: event.Acked, suspects: []event.Event{{Type: "mute"}, {Type: "mute"}}}
		stop := run(t, f)
		time.Sleep(100 * time.Millisecond)
		f.locked(func() { f.pending = make([]event.Event, 100) })
		time.Sleep(10 * time.Second)
		if n := f.count(event.Published); n != 100 {
			t.Errorf("%d PUBLISHED while a suspect waits for its confirm, want 100", n)
		}
		stop()
	})
}
