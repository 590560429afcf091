package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	slowRoundTrip = 150 * time.Millisecond
	// arrivalTimeout is how long an outbox with due events may deliver none while the database is slow. There is no
	// limit for a single event, because the writers may be faster than an overloaded relay.
	arrivalTimeout = 30 * time.Second
)

// databaseSlow always hits the first PostgreSQL server, which has the quiet outboxes.
const databaseSlow = "database slow"

// slowFaults are additional faults if there are quiet outboxes. The fault is in the deck twice, so that it happens
// alone at least once in each round, and can also meet other faults.
var slowFaults = []fault{
	{databaseSlow, everything, onlyDelay, slowDownDatabase},
	{databaseSlow, databaseLinks, onlyDelay, slowDownDatabase},
}

// slowDownDatabase makes a PostgreSQL server slow for the relays. If there is no other fault, it checks that events
// keep arriving. Then only one relay runs, because standbys would take over outboxes until no relay is overloaded.
func slowDownDatabase(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomBetween(r, lease, 2*lease)
	if !f.isAlone {
		f.withSlowDatabase(func() { _ = kit.Sleep(ctx, lasting) })
		return nil
	}
	slots := f.relayGroup.findSlots(true)
	for _, b := range slots {
		f.stopRelay(b)
	}
	// Not behind a pooler, because outboxes have no home connections there, and so most of the pool's rules are unused.
	if err := f.relayGroup.startRelay(slots[0], false); err != nil {
		return err
	}
	if _, err := f.waitForRecovery(ctx, time.Now()); err != nil { // also from earlier faults
		return err
	}
	f.withSlowDatabase(func() { f.checkArrivals(ctx, arrivalTimeout+lasting) })
	for _, b := range slots[1:] {
		if err := f.relayGroup.start(b, r); err != nil {
			return err
		}
	}
	return nil
}

// withSlowDatabase delays the relays' connections while it calls wait. It first makes all quiet outboxes busy.
func (f *faultEnv) withSlowDatabase(wait func()) {
	f.logf("a round trip takes %s", slowRoundTrip)
	for _, b := range f.relayGroup.slots {
		b.postgres[f.outbox.server].SetDelay(slowRoundTrip)
		defer b.postgres[f.outbox.server].SetDelay(0)
	}
	for _, o := range f.outboxes[f.o.outboxes:] {
		select {
		case o.writeNow <- struct{}{}:
		default: // its writer is in a transaction
		}
	}
	wait()
}

// checkArrivals checks for the given time that events of each outbox keep arriving.
func (f *faultEnv) checkArrivals(ctx context.Context, lasting time.Duration) {
	var longest time.Duration
	var name string
	for until := time.Now().Add(lasting); time.Now().Before(until) && kit.Sleep(ctx, 200*time.Millisecond) == nil; {
		if gap, o := f.ledger.longestGap(); gap > longest {
			longest, name = gap.Round(time.Millisecond), o.name
		}
	}
	f.logf("longest time without an arrival: %s (%s)", longest, name)
	if longest > arrivalTimeout {
		f.addFinding("STARVED: no event of %s arrived for %s while the database was slow", name, longest)
	}
}
