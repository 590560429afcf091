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
	quietPeriod  int              // number of the current period without faults; 0 during faults
	latencies    []time.Duration  // of events that were committed and received in the same quiet period

	received    int                       // number of deliveries of known events
	redelivered int                       // deliveries that RabbitMQ had marked as redelivered
	duplicates  int                       // deliveries of events that were already in the inbox
	failed      int                       // failed attempts of consumers
	unexpected  []string                  // messages that no writer has sent
	disorder    []string                  // effects of such events that were not applied right after those of the event before
	misplaced   []string                  // messages in a queue or with the name of another outbox
	changedIDs  map[int]map[uuid.UUID]int // events that arrived with several ids, with the number of deliveries for each id
}

// entry is the record of an event.
type entry struct {
	outbox      *outbox
	state       state
	quietPeriod int       // in which it was committed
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
	return &ledger{events: make([]entry, 1), waiting: map[int]struct{}{}, changedIDs: map[int]map[uuid.UUID]int{}}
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

// committing records that COMMIT is about to be sent. Messages may arrive before COMMIT returns. The latencies of large transactions are
// not recorded, because their events wait for each other at the consumer.
func (l *ledger) committing(numbers []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range numbers {
		l.events[n].sent = time.Now()
		if len(numbers) < 50 {
			l.events[n].quietPeriod = l.quietPeriod
		}
	}
}

// committed records that the events were committed. due contains the times of scheduled events.
func (l *ledger) committed(numbers []int, due map[int]time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range numbers {
		e := &l.events[n]
		e.state, e.due = isCommitted, time.Now()
		if at, ok := due[n]; ok {
			e.quietPeriod = 0
			if at.After(e.due) {
				e.due = at
			}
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
		l.misplaced = append(l.misplaced, fmt.Sprintf("WRONG QUEUE: number %d of %s arrived in a queue of %q", d.number, e.outbox.name, d.receiver))
	} else if d.outboxName != e.outbox.name {
		l.misplaced = append(l.misplaced, fmt.Sprintf("WRONG NAME: number %d of %s has the x-outbox %q", d.number, e.outbox.name, d.outboxName))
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
		delete(l.waiting, d.number)
		if e.quietPeriod != 0 && e.quietPeriod == l.quietPeriod {
			l.latencies = append(l.latencies, e.first.Sub(e.sent))
		}
		return
	}
	if !d.redelivered {
		e.repeats++
	}
	if d.id != e.id {
		if l.changedIDs[d.number] == nil {
			l.changedIDs[d.number] = map[uuid.UUID]int{e.id: 1}
		}
		l.changedIDs[d.number][d.id]++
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

func (l *ledger) addDisorder(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.disorder = append(l.disorder, what)
}

func (l *ledger) addUnexpected(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unexpected = append(l.unexpected, what)
}

// setQuietPeriod begins a period without faults. 0 ends it.
func (l *ledger) setQuietPeriod(stretch int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.quietPeriod = stretch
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

// percentile returns a percentile of the latencies.
func (l *ledger) percentile(p int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.latencies) == 0 {
		return 0
	}
	slices.Sort(l.latencies)
	return l.latencies[(len(l.latencies)-1)*p/100]
}
