package publisher

import (
	"math/rand/v2"
	"net/url"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	tickInterval      = time.Second
	maxBudgetsPerTick = 20   // limits the retries if many exchanges have waiting events
	maxBudgets        = 1000 // further exchanges share overflowList
	maxKeyLists       = 32   // if an exchange has this many lists, further routing keys share theirs (see listFor)
	maxLists          = 2000 // if all exchanges together have this many, each gets at most one more

	overflowList = "*other/" // also for events that exceeded maxDenials

	emptyAfter   = 10 * time.Second      // a list counts as empty if no event has come for so long after a request
	waitPerEvent = 20 * time.Millisecond // so about 100 events of a long list are due in a second
)

// waitList stands for the events that wait in the table with the same value of waits_on. An event needs a turn to be sent again, because
// each retry gives a copy to the queues that work. The lists of an exchange share a budget of one turn in each tick. A list gets two more
// for each of its events that RabbitMQ accepts, so it drains ever faster when its queue works again.
type waitList struct {
	id, budget  string // id is the value of waits_on, such as outbox/order.created; budget is its first part
	events      int    // estimated number of events
	turns       int
	isShared    bool // whether the list is for several routing keys
	isAccepted  bool // whether RabbitMQ accepted the last retry
	createdAt   time.Time
	nextTurnAt  time.Time // the list with the earliest time gets the next turn
	requestedAt time.Time // when events were first requested after the last one came; zero if not yet
}

func (l *waitList) takeTurn() bool {
	had := l.turns > 0
	l.turns = max(l.turns-1, 0)
	return had
}

// goesBefore reports whether l gets a turn before other. Shared lists stand for most routing keys, so they get every second turn.
func (l *waitList) goesBefore(other *waitList, now time.Time) bool {
	if l.isShared != other.isShared {
		return l.isShared == (now.Unix()%2 == 0)
	}
	return l.nextTurnAt.Before(other.nextTurnAt)
}

// list returns the list with an id. It creates the list if necessary, so a relay also continues the lists of other relays.
func (b *breaker) list(id string) *waitList {
	budget, _, _ := strings.Cut(id, "/")
	if b.lists[budget] == nil {
		b.lists[budget] = map[string]*waitList{}
	}
	if b.lists[budget][id] == nil {
		b.lists[budget][id] = &waitList{id: id, budget: budget, isShared: strings.Contains(id, "/*"), createdAt: time.Now()}
		b.listCount++
		b.tickSoon()
	}
	return b.lists[budget][id]
}

// listOf returns the list that a retry comes from.
func (b *breaker) listOf(e *event.Event, dest destination) *waitList {
	if e.WaitedFor != "" {
		return b.list(e.WaitedFor)
	}
	return b.listFor(e, dest)
}

// listFor returns the list in which an event has to wait for its queue: that of its routing key, its pattern, its type or its exchange,
// whichever first exists or can be added. Each step allows the exchange twice as many lists.
func (b *breaker) listFor(e *event.Event, dest destination) *waitList {
	budget := url.PathEscape(dest.exchange)
	lists, byKey, byType := b.lists[budget], budget+"/"+url.PathEscape(dest.routingKey), budget+"/*/"+url.PathEscape(e.Type)
	if lists == nil && len(b.lists) >= maxBudgets {
		return b.list(overflowList)
	}
	byPattern := byKey
	if pattern := keyPattern(e, dest.routingKey); pattern != dest.routingKey {
		byPattern = byType + "/" + url.PathEscape(pattern)
	}
	for step, id := range []string{byKey, byPattern, byType} {
		if lists[id] != nil || len(lists) < maxKeyLists<<step && b.listCount < maxLists {
			return b.list(id)
		}
	}
	return b.list(budget + "/*")
}

// wait returns the outcome of an event that waits in l. The breaker requests events when it has turns for them. The random delay only makes
// them come back by themselves, within a minute unless thousands wait. So different events are tried, and other relays learn of the list.
func (b *breaker) wait(l *waitList, reason string) event.Outcome {
	l.events++
	l.requestedAt = time.Time{}
	spread := min(time.Duration(l.events+4*len(b.lists[l.budget])+len(b.lists))*time.Second, time.Minute)
	spread = max(spread, time.Duration(l.events)*waitPerEvent)
	return event.Outcome{Reason: reason, Destination: l.id, RetryAfter: tickInterval + rand.N(spread)}
}

// recordOutcomes updates the lists with the outcomes of a batch, and makes rejected events wait. It reports whether there are any.
func (b *breaker) recordOutcomes(builder *messageBuilder, events []event.Event, outcomes []event.Outcome) (anyRejected bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	accepted := map[*waitList]int{}
	for i := range events {
		e, o := &events[i], &outcomes[i]
		if e.WaitedFor != "" || e.Nacked {
			l := b.listOf(e, builder.destinationOf(e))
			l.events, l.requestedAt = max(l.events-1, 0), time.Time{}
			switch o.Verdict {
			case event.Nacked:
				if l.isAccepted = false; !l.isShared { // in a shared list, the other events may go to another queue
					l.turns = 0
					delete(accepted, l)
				}
			case event.Acked, event.Returned, event.ClosedChannel:
				accepted[l]++ // if the queue or the exchange was deleted, there is nothing to wait for either
			}
		}
		if o.Verdict == event.Nacked {
			dest := builder.destinationOf(e)
			l := b.listFor(e, dest)
			*o = b.wait(l, o.Reason)
			o.Verdict, anyRejected = event.Nacked, true
			if b.rejectLog.Allow() {
				b.logged, b.loggedList = dest, l
				b.log.Warn("a queue rejects messages: its events wait, no attempt is spent, one is tried at a time",
					"exchange", dest.exchange, "routing_key", dest.routingKey)
			}
		}
	}
	for l, n := range accepted {
		b.recordAccepted(l, n)
	}
	return anyRejected
}

// recordAccepted gives turns to a list of which RabbitMQ has accepted n events. The first time, two other lists of the exchange get a turn,
// because they may wait for the same queue.
func (b *breaker) recordAccepted(l *waitList, n int) {
	b.request(l, 2*n)
	others := 0
	for _, other := range b.lists[l.budget] {
		if !l.isAccepted && others < 2 && other.requestedAt.IsZero() {
			others++
			b.request(other, 1)
		}
	}
	l.isAccepted = true
}

// request gives a list n turns, and asks the relay to make as many of its events due, or all if n is 0. It returns false if too many
// requests are pending.
func (b *breaker) request(l *waitList, n int) bool {
	l.turns += n
	select {
	case b.retryRequests <- event.WaitingFilter{Destination: l.id, Limit: n}:
		if l.requestedAt.IsZero() {
			l.requestedAt = time.Now()
		}
		return true
	default:
		return false
	}
}

// tickSoon lets the timer fire within tickInterval.
func (b *breaker) tickSoon() {
	if !b.ticksSoon {
		b.ticksSoon = true
		b.timer.Reset(tickInterval)
	}
}

// tick hands out turns, and removes old circuits and empty lists. It sets the timer only if some are left.
func (b *breaker) tick(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.denials)
	for sc, c := range b.circuits {
		if now.After(c.until) {
			delete(b.circuits, sc)
		} else if c.probeTimeout > 0 {
			c.probeTimeout -= (c.probeTimeout - minProbeTimeout) / 100
		}
	}
	served := 0
	for budget, lists := range b.lists { // in random order
		var next *waitList
		for id, l := range lists {
			l.turns -= l.turns / 2 // turns that are left from a better time would only cause duplicates
			if !l.requestedAt.IsZero() && now.Sub(l.requestedAt) > emptyAfter && b.request(l, 0) {
				delete(lists, id)
				b.listCount--
				if l == b.loggedList && l.isAccepted {
					b.log.Info("a queue accepts messages again", "exchange", b.logged.exchange, "routing_key", b.logged.routingKey,
						"held_for", l.requestedAt.Sub(l.createdAt).Round(time.Millisecond))
				}
			} else if next == nil || l.goesBefore(next, now) {
				next = l
			}
		}
		if next == nil {
			delete(b.lists, budget)
		} else if served++; served <= maxBudgetsPerTick {
			// Young lists get more turns, so that a short problem does not wait behind an old one.
			next.nextTurnAt = now.Add(min(now.Sub(next.createdAt)/4, 30*time.Second))
			b.request(next, 1)
		}
	}
	if b.ticksSoon = false; len(b.lists) > 0 {
		b.tickSoon()
	} else if len(b.circuits) > 0 {
		b.timer.Reset(memoryTime)
	}
}

// RetryRequests returns a channel whose values select waiting events that the relay has to make due now.
func (p *Publisher) RetryRequests() <-chan event.WaitingFilter { return p.breaker.retryRequests }
