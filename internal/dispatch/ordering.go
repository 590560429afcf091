package dispatch

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/periodic"
)

// HeldEvents contains the events that wait for an earlier event with the same ordering key.
type HeldEvents interface {
	// Release makes events with these ordering keys due if the earlier events are finished now. It returns their number.
	Release(ctx context.Context, orderingKeys []string) (released int, err error)
	// MoveBookmarks keeps the searches of Release and of claims short for busy keys.
	MoveBookmarks(ctx context.Context) error
	// PruneBookmarks deletes the bookmarks of keys that are no longer busy.
	PruneBookmarks(ctx context.Context) error
	// Sweep checks the next few keys that have held events, and releases those that nobody has released. more is false after the last key.
	Sweep(ctx context.Context) (released int, more bool, err error)
}

// eventRun is a part of a claim that is published as a batch of its own. It contains either events with the same ordering key, which have
// to be published one after another, or events that can be published together.
type eventRun struct {
	events  []event.Event
	inOrder bool // whether the events have to be published one after another
}

// splitIntoRuns divides the events of a claim into runs:
//   - one run for all events without an ordering key
//   - one run for each ordering key that several events have
//   - one run for each type of the remaining events. Events of different types usually go to different queues, so a slow queue does not
//     delay the events for other queues.
func splitIntoRuns(events []event.Event) []eventRun {
	if !slices.ContainsFunc(events, func(e event.Event) bool { return e.OrderingKey != "" }) {
		return []eventRun{{events: events}}
	}
	countByKey := map[string]int{} // number of events with each ordering key
	for i := range events {
		countByKey[events[i].OrderingKey]++
	}
	var runs []eventRun
	type group struct{ orderingKey, eventType string }
	runIndex := map[group]int{}
	for _, e := range events {
		inOrder := e.OrderingKey != "" && countByKey[e.OrderingKey] > 1
		g := group{eventType: e.Type}
		switch {
		case inOrder:
			g = group{orderingKey: e.OrderingKey}
		case e.OrderingKey == "":
			g = group{}
		}
		i, known := runIndex[g]
		if !known {
			i = len(runs)
			runIndex[g] = i
			runs = append(runs, eventRun{inOrder: inOrder})
		}
		runs[i].events = append(runs[i].events, e)
	}
	return runs
}

// publishInOrder returns a function that publishes the events of a batch, which have the same ordering key. It publishes each event only
// after RabbitMQ has confirmed the one before. If that one has to be retried, the others are not sent. If publishCtx is done, no more
// events are sent.
func (r *Relay) publishInOrder(publishCtx context.Context, b *batch) Await {
	events := b.claim.Events
	return func(ctx context.Context) []event.Outcome {
		outcomes := make([]event.Outcome, len(events))
		for i := range events {
			outcomes[i] = r.broker.Publish(publishCtx, events[i:i+1])(ctx)[0]
			if !r.opts.Policy.releasesNext(&events[i], outcomes[i]) {
				break // the later events keep the outcome Unsent, which does not count as a failed attempt
			}
		}
		return outcomes
	}
}

// finishedKeys contains the ordering keys of events that were finished recently. The next event with such a key may have had to wait, and
// then it has to be made due. Any goroutine may call the methods.
type finishedKeys struct {
	mu    sync.Mutex
	keys  map[string]struct{}
	added chan struct{} // receives a value after keys were added
}

func newFinishedKeys() finishedKeys {
	return finishedKeys{keys: map[string]struct{}{}, added: make(chan struct{}, 1)}
}

func (f *finishedKeys) add(keys ...string) {
	if len(keys) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, key := range keys {
		f.keys[key] = struct{}{}
	}
	signal(f.added)
}

// addKeysOf adds the ordering keys of events that have any.
func (f *finishedKeys) addKeysOf(events []event.Event) {
	var keys []string
	for i := range events {
		if events[i].OrderingKey != "" {
			keys = append(keys, events[i].OrderingKey)
		}
	}
	f.add(keys...)
}

// take removes all keys and returns them.
func (f *finishedKeys) take() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	keys := slices.Collect(maps.Keys(f.keys))
	clear(f.keys)
	return keys
}

// After each step of the sweep the relay pauses for sweepPauseFactor times as long as the step took, but at most for maxSweepPause.
const (
	sweepPauseFactor = 100
	maxSweepPause    = 15 * time.Second
)

// sweepInterval returns the time between two passes of the sweep.
func (r *Relay) sweepInterval() time.Duration { return min(r.renewInterval(), 5*time.Second) }

// sweepJob returns the job that runs the sweep. Even an idle relay completes a pass that it has begun.
func (r *Relay) sweepJob() periodic.Job {
	more := false
	return periodic.Job{
		Delay: r.sweepInterval(), Wake: r.sweepNow, Gate: &r.gates.Shared, HasWork: func() bool { return more },
		Run: func(ctx context.Context) (wait time.Duration) {
			wait, more = r.sweep(ctx)
			return wait
		},
	}
}

// sweep runs one step of the search for held events that nobody has released, and returns the time until the next step. more is
// false at the end of a pass.
func (r *Relay) sweep(ctx context.Context) (wait time.Duration, more bool) {
	began := time.Now()
	released, more, err := r.table.Held.Sweep(ctx)
	if released > 0 {
		r.requestPoll()
	}
	if err != nil {
		r.opts.Logger.Debug("no search for events that wait for their ordering key", "error", err)
		return r.sweepInterval(), false
	}
	pause := min(sweepPauseFactor*time.Since(began), maxSweepPause)
	if more {
		return pause, true
	}
	return max(pause, r.sweepInterval()), false
}

// releaseHeld makes events due as soon as the earlier events with the same ordering key are finished. It returns when ctx is done.
func (r *Relay) releaseHeld(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.finished.added:
			if r.releaseNext(ctx) > 0 {
				r.requestPoll()
			}
			if err := r.table.Held.MoveBookmarks(ctx); err != nil {
				r.opts.Logger.Debug("bookmarks of ordering keys not moved", "error", err)
			}
		}
	}
}

// releaseForOthers is called when this relay stops. It makes events due that waited for the last events of this relay, and notifies the
// other relays, so that they publish them.
func (r *Relay) releaseForOthers(ctx context.Context) {
	if r.releaseNext(ctx) > 0 {
		r.notifyOtherRelays(ctx)
	}
}

// releaseNext makes the next events with the ordering keys in r.finished due, and returns their number. If that fails, sweep finds them.
func (r *Relay) releaseNext(ctx context.Context) (released int) {
	keys := r.finished.take()
	if len(keys) == 0 {
		return 0
	}
	released, err := r.table.Held.Release(ctx, keys)
	if err != nil {
		r.opts.Logger.Debug("the next events of some ordering keys were not released", "error", err)
	}
	return released
}
