package main

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/inbox"
)

// ledger records what the writers have written, and what the consumers have received, by event number. Its methods may be called by any
// goroutine. All times are from the clock of this process.
type ledger struct {
	recovering atomic.Bool // whether the test waits until the system has recovered from a fault

	mu           sync.Mutex
	transactions int              // number of transactions
	events       []entry          // by event number; the first is not used
	waiting      map[int]struct{} // numbers of events that were committed, but not received

	lastArrival map[*outbox]time.Time // latest first delivery of an event

	received    int      // number of deliveries of known events
	redelivered int      // deliveries that RabbitMQ had marked as redelivered
	duplicates  int      // deliveries of events that were already in the inbox
	failed      int      // failed attempts of consumers
	findings    []string // failed checks of single messages
}

// entry is the record of an event.
type entry struct {
	outbox      *outbox
	state       state
	sent        time.Time // just before COMMIT
	due         time.Time // when COMMIT returned, or later if the event was scheduled
	first, last time.Time // deliveries
	deliveries  int
	repeats     int // deliveries of messages that a relay has published again
	attempt     int // highest x-outbox-attempt of the deliveries
	id          uuid.UUID
}

// state is the state of an event's transaction.
type state uint8

const (
	unknown state = iota
	isCommitted
	isRolledBack
)

func (s state) String() string { return [...]string{"unknown", "committed", "rolled back"}[s] }

func newLedger() *ledger {
	return &ledger{events: make([]entry, 1), waiting: map[int]struct{}{}, lastArrival: map[*outbox]time.Time{}}
}

// reserve reserves n consecutive event numbers for an outbox, and returns the first.
func (l *ledger) reserve(o *outbox, n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := len(l.events)
	l.events = append(l.events, slices.Repeat([]entry{{outbox: o}}, n)...)
	return first
}

// transaction returns the id for a new transaction.
func (l *ledger) transaction() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.transactions++
	return l.transactions
}

// committing records that COMMIT is about to be sent. Messages may arrive before COMMIT returns.
func (l *ledger) committing(numbers []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range numbers {
		l.events[n].sent = time.Now()
	}
}

// committed records that the events were committed. due contains the times of scheduled events.
func (l *ledger) committed(numbers []int, due map[int]time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range numbers {
		e := &l.events[n]
		e.state, e.due = isCommitted, time.Now()
		if due[n].After(e.due) {
			e.due = due[n]
		}
		if e.deliveries == 0 {
			l.waiting[n] = struct{}{}
		}
	}
}

func (l *ledger) rolledBack(numbers []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range numbers {
		l.events[n].state = isRolledBack
	}
}

// delivery is a message that a consumer has received.
type delivery struct {
	number      int
	id          uuid.UUID
	attempt     int
	receiver    string // the outbox whose consumer has received it
	outboxName  string // the header x-outbox
	redelivered bool   // RabbitMQ had delivered the same message before
}

func (l *ledger) deliver(d delivery, outcome inbox.Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch outcome {
	case inbox.Duplicate:
		l.duplicates++
	case inbox.Failed:
		l.failed++
		return // the consumer tries the message again
	}
	e := &l.events[d.number]
	if d.receiver != e.outbox.name {
		l.findings = append(l.findings, fmt.Sprintf("WRONG QUEUE: number %d of %s arrived in a queue of %q", d.number, e.outbox.name, d.receiver))
	} else if d.outboxName != e.outbox.name {
		l.findings = append(l.findings, fmt.Sprintf("WRONG NAME: number %d of %s has the x-outbox %q", d.number, e.outbox.name, d.outboxName))
	}
	l.received++
	e.last = time.Now()
	e.deliveries++
	e.attempt = max(e.attempt, d.attempt)
	if d.redelivered {
		l.redelivered++
	}
	if e.deliveries == 1 {
		e.first, e.id = e.last, d.id
		l.lastArrival[e.outbox] = e.first
		delete(l.waiting, d.number)
		return
	}
	if !d.redelivered {
		e.repeats++
	}
	if d.id != e.id {
		l.findings = append(l.findings, fmt.Sprintf("number %d came with the ids %s and %s", d.number, e.id, d.id))
	}
}

// knows reports whether the number was reserved by a writer.
func (l *ledger) knows(number int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return number > 0 && number < len(l.events)
}

// outboxOf returns the outbox of an event, or nil for number 0.
func (l *ledger) outboxOf(number int) *outbox {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.events[number].outbox
}

func (l *ledger) addFinding(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.findings = append(l.findings, fmt.Sprintf(format, args...))
}

// oldest returns the event that has waited longest to be received, and the time since it was due. Both are 0 if no event waits.
func (l *ledger) oldest() (age time.Duration, number int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for n := range l.waiting {
		if a := now.Sub(l.events[n].due); a > age {
			age, number = a, n
		}
	}
	return age, number
}

// longestGap returns the outbox that has had due events for the longest time without delivering any, and that time.
// It returns 0 and nil if no event is due.
func (l *ledger) longestGap() (gap time.Duration, o *outbox) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for n := range l.waiting {
		e := &l.events[n]
		if g := min(now.Sub(e.due), now.Sub(l.lastArrival[e.outbox])); g > gap {
			gap, o = g, e.outbox
		}
	}
	return gap, o
}

// isOverloaded reports whether the writers have to pause.
func (l *ledger) isOverloaded() bool {
	if l.recovering.Load() {
		return l.unreceived() > maxRecoveryBacklog
	}
	return l.unreceived() > maxBacklog
}

// unreceived returns the number of committed events that have not been received.
func (l *ledger) unreceived() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting)
}
