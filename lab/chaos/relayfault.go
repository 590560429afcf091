package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// picker chooses the relay that a fault hits.
type picker func(*relayGroup, *rand.Rand) *slot

func pickAny(c *relayGroup, r *rand.Rand) *slot { return pick(r, c.findSlots(true)) }

// pickOwner returns a relay that owns an outbox, or any relay if there is no owner at the moment.
func pickOwner(c *relayGroup, r *rand.Rand) *slot {
	all := c.findSlots(true)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[max(slices.IndexFunc(all, func(b *slot) bool { return b.countOwned() > 0 }), 0)]
}

func killRelay(choose picker) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		b, away := choose(f.relayGroup, r), randomUpTo(r, 3*time.Second)
		f.logf("%s killed, %s away", b.relay.Name, away)
		f.hits(b)
		b.relay.Kill()
		_ = kit.Sleep(ctx, away)
		return f.relayGroup.start(b, r)
	}
}

func killAllRelays(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	away := randomUpTo(r, 2*time.Second)
	f.logf("all relays killed, %s away", away)
	all := f.relayGroup.findSlots(true)
	for _, b := range all {
		f.hits(b)
		b.relay.Kill()
	}
	_ = kit.Sleep(ctx, away)
	for _, b := range all {
		if err := f.relayGroup.start(b, r); err != nil {
			return err
		}
	}
	return nil
}

func freezeRelay(choose picker, most time.Duration) func(context.Context, *faultEnv, *rand.Rand) error {
	return func(ctx context.Context, f *faultEnv, r *rand.Rand) error {
		b, frozen := choose(f.relayGroup, r), randomBetween(r, 200*time.Millisecond, most)
		f.logf("%s frozen for %s", b.relay.Name, frozen)
		f.hits(b)
		return freeze(ctx, b.relay, frozen)
	}
}

// freezeOwnerUntilReplaced checks that the other relays take over all outboxes from a frozen owner. When it continues, it still has the
// events of its term in memory.
func freezeOwnerUntilReplaced(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	frozen, longer, began := pickOwner(f.relayGroup, r), randomUpTo(r, lease), time.Now()
	f.logf("%s frozen", frozen.relay.Name)
	f.hits(frozen)
	if err := frozen.relay.Freeze(); err != nil {
		return err
	}
	isReplaced := func() bool {
		owned := 0
		for _, b := range f.relayGroup.findSlots(true) {
			if b != frozen {
				owned += b.countOwned()
			}
		}
		return owned >= len(f.outboxes)
	}
	if kit.WaitFor(ctx, recoveryTimeout, isReplaced) {
		f.logf("replaced after %s, frozen for another %s", time.Since(began), longer)
	} else if ctx.Err() == nil {
		f.addFinding("%s is frozen, and has not been replaced after %s", frozen.relay.Name, recoveryTimeout)
	}
	_ = kit.Sleep(ctx, longer)
	return frozen.relay.Thaw()
}

func stopOwner(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	b, away := pickOwner(f.relayGroup, r), randomUpTo(r, time.Second)
	f.stopRelay(b)
	_ = kit.Sleep(ctx, away)
	return f.relayGroup.start(b, r)
}

func addOrRemoveRelay(_ context.Context, f *faultEnv, r *rand.Rand) error {
	there, free := f.relayGroup.findSlots(true), f.relayGroup.findSlots(false)
	if len(free) > 0 && (len(there) <= 2 || r.IntN(2) == 0) {
		b := pick(r, free)
		f.logf("relay %d joins", b.number)
		return f.relayGroup.start(b, r)
	}
	if len(there) > 2 {
		f.stopRelay(pick(r, there))
	}
	return nil
}

// stopRelay stops a relay with SIGTERM. The relay must end in time, also during another fault.
func (f *faultEnv) stopRelay(b *slot) {
	f.logf("%s stopped", b.relay.Name)
	f.hits(b)
	if err := b.relay.Stop(); err != nil {
		f.addFinding("%v", err)
	}
	b.relay = nil
}
