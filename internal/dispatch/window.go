package dispatch

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// batch contains events that were claimed together, while they are in flight: from the claim until their outcomes are written to the table.
type batch struct {
	claim          scanner.Claim
	lane           scanner.Lane    // the lane whose share of the window the events use
	reason         Reason          // why the relay polled the table when it claimed the events
	outcomes       []event.Outcome // in the order of the events; nil until all are known
	sentAt         time.Time       // when the relay began to send the events
	confirmedAt    time.Time       // when the last outcome arrived
	leaseRenewedAt time.Time       // when the lease was last renewed, or when it began
}

// window limits the number of events in flight, and the size of their payloads and headers. Any goroutine may call its methods.
type window struct {
	mu        sync.Mutex
	maxEvents int    // maximum number of events in flight
	maxBytes  int64  // maximum size of their payloads and headers; a single event may be larger
	share     *share // nil if the limits never change

	events  int                            // number of events in flight
	bytes   int64                          // size of their payloads and headers
	batches map[*batch]struct{}            // the batches in flight
	byLane  map[scanner.Lane]scanner.Limit // number and size of the events in flight from each lane
	removed chan struct{}                  // receives a value after a batch was removed, or the limits have changed
}

func newWindow(maxEvents int, maxBytes int64) *window {
	return &window{
		maxEvents: maxEvents, maxBytes: maxBytes, batches: map[*batch]struct{}{}, removed: make(chan struct{}, 1),
		byLane: map[scanner.Lane]scanner.Limit{},
	}
}

// awaitRoom waits until there is room for another event in flight, and returns the limit for the next claim, which is at most batchSize
// events. It returns false if ctx is done.
func (w *window) awaitRoom(ctx context.Context, batchSize int) (scanner.Limit, bool) {
	var limit scanner.Limit
	ok := w.await(ctx, func() bool {
		limit = scanner.Limit{Events: min(batchSize, w.maxEvents-w.events), Bytes: w.maxBytes - w.bytes}
		return limit.Events > 0 && limit.Bytes > 0
	})
	return limit, ok
}

// laneShare limits each lane but the ClaimLane to this part of the window: a fifth. A live event waits in RabbitMQ behind all events that
// are in flight, so a crowd of due events must not fill the window.
const laneShare = 5

// roomInLane returns the limit for the next claim in a lane. That is half of its share, so that one half can be claimed while RabbitMQ
// confirms the other. ok is false if there is less room.
func (w *window) roomInLane(lane scanner.Lane) (limit scanner.Limit, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if lane == scanner.ClaimLane {
		return scanner.Limit{Events: w.maxEvents, Bytes: w.maxBytes}, true
	}
	half := scanner.Limit{Events: max(w.maxEvents/laneShare/2, 1), Bytes: max(w.maxBytes/laneShare/2, 1)}
	return half, w.byLane[lane].Events <= half.Events && w.byLane[lane].Bytes <= half.Bytes
}

// count adds to the number and the size of the events in flight. The caller holds w.mu.
func (w *window) count(lane scanner.Lane, events int, bytes int64) {
	w.events += events
	w.bytes += bytes
	w.byLane[lane] = scanner.Limit{Events: w.byLane[lane].Events + events, Bytes: w.byLane[lane].Bytes + bytes}
}

// isEmpty reports whether no event is in flight.
func (w *window) isEmpty() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.events == 0
}

// isFull reports whether the limit is reached, so that events have to be marked before others can be claimed.
func (w *window) isFull() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.events >= w.maxEvents || w.bytes >= w.maxBytes
}

// awaitEmpty waits until no event is in flight. It returns false after timeout, or if ctx is done.
func (w *window) awaitEmpty(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return w.await(ctx, func() bool { return w.events == 0 })
}

// await waits until condition returns true, and returns false if ctx is done. Only one goroutine may wait at a time.
func (w *window) await(ctx context.Context, condition func() bool) bool {
	for ctx.Err() == nil {
		w.mu.Lock()
		ok := condition()
		w.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-w.removed:
		case <-ctx.Done():
		}
	}
	return false
}

// add adds a batch whose events were just claimed.
func (w *window) add(b *batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.batches[b] = struct{}{}
	w.count(b.lane, len(b.claim.Events), b.size())
}

// remove removes a batch whose events are no longer in flight.
func (w *window) remove(b *batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.batches, b)
	w.count(b.lane, -len(b.claim.Events), -b.size())
	signal(w.removed)
}

// updateGauge sets gauge to the number of events in flight. It does so under the lock, because a concurrent call could otherwise replace
// the number with an older one.
func (w *window) updateGauge(gauge prometheus.Gauge) {
	w.mu.Lock()
	defer w.mu.Unlock()
	gauge.Set(float64(w.events))
}

// batchesWithLeaseOlderThan returns the batches whose lease was last renewed at least age ago.
func (w *window) batchesWithLeaseOlderThan(age time.Duration) []*batch {
	w.mu.Lock()
	defer w.mu.Unlock()
	var old []*batch
	for b := range w.batches {
		if time.Since(b.leaseRenewedAt) >= age {
			old = append(old, b)
		}
	}
	return old
}

// recordRenewal records that the leases of batches were renewed at the given time.
func (w *window) recordRenewal(batches []*batch, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, b := range batches {
		b.leaseRenewedAt = at
	}
}

// size returns the size of all payloads, headers and properties in the batch, in bytes.
func (b *batch) size() (bytes int64) {
	for i := range b.claim.Events {
		bytes += int64(b.claim.Events[i].Size())
	}
	return bytes
}
