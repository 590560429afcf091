package dispatcher

import (
	"context"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/failpoint"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// batch contains events whose outcomes come back to the loop together.
type batch struct {
	flights  []*flight
	outcomes []event.Outcome // may be shorter than flights if the events have the same key, because none is sent after one that has failed
	endedAt  []time.Time     // when each outcome came
}

// send sends the sendable events and the queues of the sendable keys. Each batch has a goroutine, which sends until ctx is done, and
// waits for the outcomes until confirmCtx is.
func (t *term) send(ctx, confirmCtx context.Context) {
	// Events with a key or from a gate are grouped by type, because the events after them should not wait for another type's slow queue.
	type group struct {
		hasWaited bool
		eventType string
	}
	var order []group
	groups := map[group][]*flight{}
	add := func(f *flight) {
		g := group{hasWaited: f.WaitedFor != scanner.ForRelay}
		if f.key != nil || f.WaitedFor == scanner.ForDestination {
			g.eventType = f.Type
		}
		if groups[g] == nil && g.hasWaited {
			order = append(order, g)
		} else if groups[g] == nil {
			order = append([]group{g}, order...) // new events first
		}
		groups[g] = append(groups[g], f)
	}
	for _, f := range t.sendable {
		add(f)
	}
	for _, k := range t.keys.sendable {
		if len(k.queue) == 1 {
			add(k.queue[0])
		} else {
			t.sendInOrder(ctx, confirmCtx, k.queue)
		}
		k.queue = nil
	}
	t.sendable, t.keys.sendable = nil, nil
	for _, g := range order {
		b, previous, sent := &batch{flights: groups[g]}, t.lastSent, make(chan struct{})
		t.lastSent = sent
		t.start(b, func() {
			<-previous // not needed for any promise, but events without a key then usually arrive in order, too
			t.publish(ctx, confirmCtx, b, b.flights, func() { close(sent) })
		})
	}
}

// sendInOrder sends events with the same ordering key, each after the confirm of the one before.
func (t *term) sendInOrder(ctx, confirmCtx context.Context, flights []*flight) {
	b := &batch{flights: flights}
	t.start(b, func() {
		for i, f := range flights {
			t.publish(ctx, confirmCtx, b, flights[i:i+1], func() {})
			if status := t.opts.Policy.status(&f.Event, b.outcomes[i]); t.opts.Policy.holdsKey(status) {
				return
			}
		}
	})
}

// start calls send on a goroutine, and then passes b to the loop. Before a term ends, it receives all batches.
func (t *term) start(b *batch, send func()) {
	t.batches++
	go func() {
		send()
		t.outcomes <- b
	}()
}

// publish sends events of a batch, calls onSent, waits for the outcomes, and adds them to the batch.
func (d *Dispatcher) publish(ctx, confirmCtx context.Context, b *batch, flights []*flight, onSent func()) {
	events := make([]event.Event, len(flights))
	for i, f := range flights {
		events[i] = f.Event
	}
	failpoint.Here("claimed", events...)
	sentAt := time.Now()
	await := d.broker.Publish(ctx, events)
	failpoint.Here("sent", events...)
	onSent()
	b.outcomes = append(b.outcomes, await(confirmCtx)...)
	b.endedAt = append(b.endedAt, slices.Repeat([]time.Time{time.Now()}, len(events))...)
	failpoint.Here("confirmed", events...)
	d.opts.Metrics.ConfirmSeconds.Observe(time.Since(sentAt).Seconds())
}

// handleOutcomes decides what becomes of the events of a batch, and lets their keys go on.
func (t *term) handleOutcomes(b *batch) {
	t.batches--
	for i, f := range b.flights {
		if i < len(b.outcomes) {
			t.decide(f, b.outcomes[i], b.endedAt[i])
		} else {
			t.letWait(f, scanner.ForKey, f.OrderingKey)
		}
		if f.key == nil {
			continue
		}
		if f.mark.HoldsKey {
			t.holdQueue(f.key)
		}
		if isLastOfKey := i+1 == len(b.flights) || b.flights[i+1].key != f.key; isLastOfKey {
			t.continueKey(f.key)
		}
	}
}
