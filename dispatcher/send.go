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
	independent := t.sendable // events that need not wait for each other's confirms
	for _, k := range t.keys.sendable {
		if len(k.queue) == 1 {
			independent = append(independent, k.queue[0])
		} else {
			t.sendInOrder(ctx, confirmCtx, k.queue)
		}
		k.queue = nil
	}
	t.sendable = nil
	t.keys.sendable = nil
	for _, b := range splitIntoBatches(independent) {
		t.sendTogether(ctx, confirmCtx, b)
	}
}

// splitIntoBatches returns the batches for events that need not wait for each other. Those with new events come first.
//
// The outcomes of a batch come back together. Other events wait for the outcome of an event that has a key or comes from a gate. So such
// events share a batch only with their own type, or they could have to wait for the slow queue of another type.
func splitIntoBatches(flights []*flight) []*batch {
	type group struct {
		isNew     bool
		eventType string
	}
	var batches []*batch
	byGroup := map[group]*batch{}
	for _, f := range flights {
		g := group{isNew: f.WaitedFor == scanner.ForRelay}
		if f.key != nil || f.WaitedFor == scanner.ForDestination {
			g.eventType = f.Type
		}
		b := byGroup[g]
		if b == nil {
			b = &batch{}
			byGroup[g] = b
			if g.isNew {
				batches = slices.Insert(batches, 0, b)
			} else {
				batches = append(batches, b)
			}
		}
		b.flights = append(b.flights, f)
	}
	return batches
}

// sendTogether sends all events of a batch without waiting for confirms in between. It begins when the previous such batch is sent. No
// promise needs that, but events without a key then usually arrive in order, too.
func (t *term) sendTogether(ctx, confirmCtx context.Context, b *batch) {
	previousSent := t.lastSent
	sent := make(chan struct{})
	t.lastSent = sent
	t.start(b, func() {
		<-previousSent
		t.publish(ctx, confirmCtx, b, b.flights, func() { close(sent) })
	})
}

// sendInOrder sends events with the same ordering key, each after the confirm of the one before.
func (t *term) sendInOrder(ctx, confirmCtx context.Context, flights []*flight) {
	b := &batch{flights: flights}
	t.start(b, func() {
		for i, f := range flights {
			t.publish(ctx, confirmCtx, b, flights[i:i+1], func() {})
			status := t.opts.Policy.status(&f.Event, b.outcomes[i])
			if t.opts.Policy.holdsKey(status) {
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
		} else { // it was not sent, because an earlier event of its key has failed
			t.letWait(f, scanner.ForKey, f.OrderingKey)
		}
		if f.key == nil {
			continue
		}
		if f.mark.HoldsKey {
			t.holdQueue(f.key)
		}
		isLastOfKey := i+1 == len(b.flights) || b.flights[i+1].key != f.key
		if isLastOfKey {
			t.continueKey(f.key)
		}
	}
}
