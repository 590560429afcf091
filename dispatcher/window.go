package dispatcher

import (
	"sync/atomic"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// batchesInFlight limits the events in flight to this many times the batch size. The limit is called the window.
	batchesInFlight = 4
	// lowPriorityShare limits retries, scheduled and bulk events together to a fifth of the window and of the Budget. A new event waits
	// in RabbitMQ behind all that were sent before it.
	lowPriorityShare = 5
	// heldShare limits events that were held to half of the window. They may have more, because only one of each key is sent at a time.
	heldShare = 2
)

// load counts the events in flight.
type load struct {
	bytes            int64 // size of all events
	lowPriority      int   // number of events that have waited for a time or at a gate
	lowPriorityBytes int64 // size of the events that lowPriority counts
	held             int   // number of events that have waited for their key
	alone            int   // number of events that may kill the relay
}

// count adds an event if sign is 1, and removes it if sign is -1.
func (l *load) count(f *flight, sign int) {
	size := int64(sign * f.Size())
	l.bytes += size
	switch f.WaitedFor {
	case scanner.ForRelay: // new events may use the whole window
	case scanner.ForKey:
		l.held += sign
	default:
		l.lowPriority += sign
		l.lowPriorityBytes += size
	}
	if f.Takeovers >= aloneAfter {
		l.alone += sign
	}
}

// remember adds a claimed event to those in flight.
func (t *term) remember(f *flight) {
	t.inFlight[f.ID] = f
	t.load.count(f, 1)
	t.opts.Budget.add(int64(f.Size()))
	t.gates.count(f, 1)
	if f.OrderingKey != "" {
		f.key = t.keys.acquire(f.OrderingKey)
	}
}

// forget undoes remember.
func (t *term) forget(f *flight) {
	delete(t.inFlight, f.ID)
	t.load.count(f, -1)
	t.opts.Budget.add(-int64(f.Size()))
	t.gates.count(f, -1)
	if f.key != nil {
		t.keys.release(f.key)
	}
}

// window returns the maximum number of events in flight.
func (t *term) window() int { return batchesInFlight * t.opts.BatchSize }

// room returns how many more events may be in flight. If other outboxes have used up the Budget, this one can still send one claim at a time.
func (t *term) room() int {
	if t.load.alone > 0 {
		return 0
	}
	if t.load.bytes > 0 && t.opts.Budget.free() <= 0 {
		return 0
	}
	return t.window() - len(t.inFlight)
}

// roomForLowPriority returns how many more retries, scheduled and bulk events may be in flight.
func (t *term) roomForLowPriority() int {
	if t.load.lowPriorityBytes >= t.opts.Budget.limit/lowPriorityShare {
		return 0
	}
	return max(t.window()/lowPriorityShare, 1) - t.load.lowPriority
}

// roomForHeld returns how many more events may be in flight that were held.
func (t *term) roomForHeld() int { return t.window()/heldShare - t.load.held }

// Budget limits the bytes that all outboxes of a process have in flight. Each can exceed it by one small claim or one event. Any goroutine
// may use a Budget.
type Budget struct {
	limit int64
	used  atomic.Int64
}

// NewBudget returns a Budget of the given number of bytes.
func NewBudget(bytes int64) *Budget { return &Budget{limit: bytes} }

func (b *Budget) free() int64 { return b.limit - b.used.Load() }

func (b *Budget) add(bytes int64) { b.used.Add(bytes) }

// reserve adds the bytes that one claim may take, and returns them. That is a part of what is free, so that other claims find room, too.
func (b *Budget) reserve() int64 {
	const smallClaim = 64 << 10
	bytes := max(b.free()/batchesInFlight, smallClaim)
	b.add(bytes)
	return bytes
}
