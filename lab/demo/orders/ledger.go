package orders

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
)

// ledger records the events that the shop has committed and the messages that the consumer has received, and compares them. Its methods may
// be called by any goroutine. All times are from the clock of this process.
type ledger struct {
	mu               sync.Mutex
	orders           map[uuid.UUID]*order
	unknownMessages  []unknownMessage
	counts           tally
	recent           []time.Duration            // latencies since the last tally
	latenciesByPhase map[string][]time.Duration // from just before COMMIT until the message arrived
}

// order is the record of an order's transaction.
type order struct {
	phase      string
	state      state
	sent       time.Time // just before COMMIT
	deliveries int
}

type state uint8

const (
	unknown state = iota // COMMIT was sent, but has not returned
	isCommitted
	isRolledBack
)

// unknownMessage is a message that does not come from the shop.
type unknownMessage struct {
	at                    time.Time
	id, eventType, number string
}

// tally contains the current totals of the ledger.
type tally struct {
	committed, rolledBack, consumed, duplicates int
	latencies                                   []time.Duration // since the previous tally
}

func newLedger() *ledger {
	return &ledger{orders: map[uuid.UUID]*order{}, latenciesByPhase: map[string][]time.Duration{}}
}

func (l *ledger) rollingBack(id uuid.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.orders[id] = &order{state: isRolledBack}
	l.counts.rolledBack++
}

// committing records that COMMIT is about to be sent. The message may arrive before COMMIT returns.
func (l *ledger) committing(id uuid.UUID, phase string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.orders[id] = &order{phase: phase, sent: time.Now()}
}

func (l *ledger) committed(id uuid.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.markCommitted(l.orders[id])
}

func (l *ledger) markCommitted(o *order) {
	if o.state == unknown {
		o.state = isCommitted
		l.counts.committed++
	}
}

func (l *ledger) received(now time.Time, messageID, eventType, number string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	id, err := uuid.Parse(messageID)
	o := l.orders[id]
	if err != nil || o == nil {
		l.unknownMessages = append(l.unknownMessages, unknownMessage{now, messageID, eventType, number})
		return
	}
	o.deliveries++
	if o.deliveries > 1 {
		l.counts.duplicates++
		return
	}
	l.counts.consumed++
	if o.state == isRolledBack {
		return
	}
	l.markCommitted(o) // the message proves that the transaction was committed
	l.recent = append(l.recent, now.Sub(o.sent))
	l.latenciesByPhase[o.phase] = append(l.latenciesByPhase[o.phase], now.Sub(o.sent))
}

func (l *ledger) tally() tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.counts
	t.latencies, l.recent = l.recent, nil
	return t
}

// latencies returns the latencies of a phase.
func (l *ledger) latencies(phase string) []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.latenciesByPhase[phase])
}

// compare returns the ids of committed events that were not consumed, and descriptions of consumed events that were not committed.
func (l *ledger) compare() (missing, invented []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, o := range l.orders {
		switch {
		case o.state == isCommitted && o.deliveries == 0:
			missing = append(missing, id.String())
		case o.state == isRolledBack && o.deliveries > 0:
			invented = append(invented, id.String()+", which was rolled back")
		}
	}
	for _, s := range l.unknownMessages {
		invented = append(invented, fmt.Sprintf("%q, which nobody wrote", s.id))
	}
	slices.Sort(missing) // by time, because the ids are UUIDs of version 7
	slices.Sort(invented)
	return missing, invented
}

// takeUnknownMessages returns the unknown messages since the last call.
func (l *ledger) takeUnknownMessages() []unknownMessage {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.unknownMessages
	l.unknownMessages = nil
	return taken
}
