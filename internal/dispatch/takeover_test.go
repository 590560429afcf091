package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestNoTakeoverRightAfterADatabaseOutage(t *testing.T) {
	const lease = time.Minute
	for _, c := range []struct {
		away, since time.Duration // how long the database was away, and how long it has been back
		allowed     bool
	}{
		{away: lease / 4, since: 0, allowed: true}, // the usual time between two answers
		{away: lease / 2, since: 0, allowed: true}, // too short for a lease to end
		{away: lease * 3 / 5, since: 0},            // another relay may have renewed its leases a quarter of the lease earlier
		{away: lease, since: 0},
		{away: lease, since: lease / 4},
		{away: lease, since: lease / 2, allowed: true},
		{away: 10 * lease, since: lease / 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := takeoverGuard{lease: lease}
			if !g.isAllowed() {
				t.Error("a relay that has just started may not take over events")
			}
			g.recordWrite()
			time.Sleep(c.away)
			if away := c.away > lease/2; g.isAllowed() == away {
				t.Errorf("%+v: allowed %t before it is back", c, !away)
			}
			g.recordWrite()
			time.Sleep(c.since)
			if g.isAllowed() != c.allowed {
				t.Errorf("%+v: allowed: %t", c, !c.allowed)
			}
		})
	}
}

func TestClaimsAreCheckedOnlyWhileThereAreAny(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened()}
		stop := run(t, f)
		for _, c := range []struct {
			hasClaims bool
			checks    int
		}{{false, 0}, {true, 60}, {false, 0}} {
			f.locked(func() { f.hasClaims = c.hasClaims })
			time.Sleep(2*time.Hour + time.Microsecond)
			f.locked(func() { f.checks = 0 })
			time.Sleep(time.Minute)
			f.locked(func() {
				if f.checks != c.checks {
					t.Errorf("%d checks in a minute, want %+v", f.checks, c)
				}
			})
		}
		stop()
	})
}

func TestClaimsAreCheckedWhileTheRelayStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 1), mute: true, hasClaims: true}
		stop := run(t, f)
		synctest.Wait()
		if took, _ := stop(); f.checks != 15 {
			t.Errorf("%d checks in %s, want 15", f.checks, took)
		}
	})
}
