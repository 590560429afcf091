package publisher

import (
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

const (
	maxCircuits = 20_000 // limits the memory; a forgotten circuit only costs another probe
	maxProbes   = 190    // at the same time; each needs a channel
	probeShare  = 8      // for one pattern of routing keys, a probeGroup may use an eighth of the free channels
	groupShare  = 2      // for all its patterns together, a probeGroup may use half of the free channels
	maxDenials  = 50     // in a second, for each probeGroup; each costs RabbitMQ a channel and a log entry

	deniedTime = 250 * time.Millisecond // how long a denial also applies to other events
	splitTime  = time.Minute            // how long an exchange stays split after the last sign of a silent queue, or the last new denied key
	memoryTime = 30 * time.Minute       // how long other circuits are remembered; longer than the usual delay between two attempts
)

// state is the state of a circuit. A missing circuit counts as untried.
type state uint8

const (
	untried state = iota // the next event is sent as a probe, and others wait in memory for its result
	closed               // RabbitMQ has answered the probe, so events are sent on the main channel
	denied               // open, because RabbitMQ has denied the probe; other events get the same outcome
	silent               // open, because the probe's confirm is overdue; other events wait in the table
	split                // some routing keys of the exchange are denied or silent, so each has a circuit of its own
)

// scope names a circuit: an exchange, one of its routing keys, or a single event that may have closed the main channel.
type scope struct {
	destination
	isKey bool
	event uuid.UUID
}

func exchangeScope(d destination) scope { return scope{destination: destination{exchange: d.exchange}} }

func keyScope(d destination) scope { return scope{destination: d, isKey: true} }

type circuit struct {
	state           state
	since, until    time.Time     // when the state began, and when the circuit is forgotten
	denial          event.Outcome // only if the state is denied
	probeTimeout    time.Duration // only if split because of a silent queue; follows the time that RabbitMQ has lately needed for probes
	needsConnection bool          // only for a single event: whether it may have closed the whole connection
}

func (c *circuit) is(s state) bool { return c != nil && c.state == s }

// probeGroup identifies probes that share limits. Events of one type usually go to the same queues, so faulty ones can't use up the probes
// that other types need.
type probeGroup struct {
	exchange, eventType string // exchange is empty unless it is split
	isRetry             bool   // whether the event or its routing key has failed before
}

// breaker decides for each event whether it is sent on the main channel, as a probe, or not now (docs/design.md, "The circuit breaker").
// Any goroutine may call admit, suspect, recordOverdue, recordProbe, recordOutcomes and tick. Callers of the other methods hold mu.
type breaker struct {
	exchange             string // the configured exchange, which needs no probe, because connecting checks it
	log                  *slog.Logger
	silentLog, rejectLog throttle.Throttle
	retryRequests        chan event.WaitingFilter
	timer                *time.Timer // fires when tick has to be called

	mu        sync.Mutex
	circuits  map[scope]*circuit
	probes    map[*probe]time.Time            // the probes in flight, and when they began
	denials   map[probeGroup]int              // since the last tick
	changed   chan struct{}                   // closed and replaced when a probe ends or is overdue
	lists     map[string]map[string]*waitList // by budget and id
	listCount int
	ticksSoon bool // whether timer fires within tickInterval

	logged     destination // the destination in the last warning
	loggedList *waitList   // its list, whose end is logged, too
}

func newBreaker(exchange string, log *slog.Logger) *breaker {
	return &breaker{
		exchange: exchange, log: log, retryRequests: make(chan event.WaitingFilter, 100), changed: make(chan struct{}),
		timer:    time.NewTimer(memoryTime),
		circuits: map[scope]*circuit{}, probes: map[*probe]time.Time{}, denials: map[probeGroup]int{}, lists: map[string]map[string]*waitList{},
	}
}

// decision says what to do with an event. One field is set.
type decision struct {
	send     bool            // send the event on the main channel
	probe    *probe          // run this probe
	askAgain <-chan struct{} // call admit again when this channel is closed
	outcome  event.Outcome   // do not send the event
}

// admit decides what to do with an event. It never waits.
func (b *breaker) admit(e *event.Event, dest destination, now time.Time) decision {
	b.mu.Lock()
	defer b.mu.Unlock()
	exchange, key, own := b.find(exchangeScope(dest), now), b.find(keyScope(dest), now), b.find(scope{event: e.ID}, now)
	sc, c, works := exchangeScope(dest), exchange, exchange.is(closed) || exchange == nil && dest.exchange == b.exchange
	keyHasFailed := key.is(denied) || key.is(silent)
	if exchange.is(split) || keyHasFailed {
		sc, c, works = keyScope(dest), key, key.is(closed) && !key.since.Before(exchange.since)
	}
	if c.is(denied) && now.Sub(c.since) < deniedTime {
		return decision{outcome: c.denial}
	}
	if c.is(closed) {
		c.until = now.Add(memoryTime)
	}
	d := decision{send: true}
	if !works || own != nil {
		p := &probe{event: *e, dest: dest, scope: sc, group: probeGroup{eventType: e.Type, isRetry: e.Attempt > 1 || keyHasFailed}}
		if sc.isKey {
			p.group.exchange, p.pattern = dest.exchange, keyPattern(e, dest.routingKey)
		}
		if works {
			p.scope = scope{event: e.ID}
		}
		if own != nil { // an event that is itself in doubt needs its verdict, however late
			p.needsConnection = own.needsConnection
		} else if exchange != nil {
			p.timeout = exchange.probeTimeout
		}
		if d = b.admitProbe(p); d.probe == nil {
			return d
		}
	}
	switch {
	case key.is(silent) && !b.listOf(e, dest).takeTurn():
		return decision{outcome: b.waitForConfirms(e, dest)}
	case !key.is(silent) && e.Nacked && !b.listOf(e, dest).takeTurn():
		return decision{outcome: b.wait(b.listFor(e, dest), "")}
	case d.probe != nil:
		b.probes[d.probe] = time.Now()
	}
	return d
}

// admitProbe decides whether p can run beside the probes in flight, or what to do with its event instead.
func (b *breaker) admitProbe(p *probe) decision {
	if b.denials[p.group] >= maxDenials {
		return decision{outcome: b.wait(b.list(overflowList), "not tried yet, because RabbitMQ denies many other destinations: "+p.dest.String())}
	}
	room, endsSoon := maxProbes-len(b.probes), false
	for other := range b.probes {
		isOverdue := other.overdueList != ""
		switch {
		case other.scope == p.scope && isOverdue:
			return decision{outcome: b.waitForConfirms(&p.event, p.dest)}
		case other.scope == p.scope, other.needsConnection && p.needsConnection && !isOverdue: // these may have to use the main connection
			return decision{askAgain: b.changed}
		case other.group == p.group && other.pattern == p.pattern:
			room -= probeShare
		case other.group == p.group:
			room -= groupShare
		}
		endsSoon = endsSoon || !isOverdue && (other.group == p.group || len(b.probes) == maxProbes)
	}
	switch {
	case room > 0:
		return decision{probe: p}
	case endsSoon:
		return decision{askAgain: b.changed}
	}
	return decision{outcome: b.waitForConfirms(&p.event, p.dest)}
}

// suspect records that an event got no confirm on the main channel. Whatever may be the cause has to pass a probe again.
func (b *breaker) suspect(e *event.Event, dest destination, cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case isExchangeDenied(cause) && !b.find(exchangeScope(dest), time.Now()).is(split):
		b.set(exchangeScope(dest), untried, memoryTime)
	case isExchangeDenied(cause), isTopicDenied(cause), isConfirmTimeout(cause):
		b.split(dest, isConfirmTimeout(cause)).since = time.Now() // routing keys that worked until now are probed again
	case isCausedByEvent(cause):
		b.set(scope{event: e.ID}, untried, memoryTime)
	}
}

// recordOverdue opens the circuit of a probe that has no confirm yet, and returns the outcome of its event.
func (b *breaker) recordOverdue(p *probe) event.Outcome {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.signalChange()
	delete(b.circuits, scope{event: p.event.ID}) // so that it does not delay another batch for the whole confirm timeout
	o := b.waitForConfirms(&p.event, p.dest)
	o.Verdict, p.overdueList, p.scope = event.Unknown, o.Destination, keyScope(p.dest)
	b.set(p.scope, silent, memoryTime)
	if b.silentLog.Allow() {
		b.logged, b.loggedList = p.dest, b.list(o.Destination)
		b.log.Warn("a destination gives no confirms: its events wait, one is tried at a time",
			"exchange", p.dest.exchange, "routing_key", p.dest.routingKey)
	}
	return o
}

// recordProbe records the end of a probe. cause is the reason why no confirm came, or nil.
func (b *breaker) recordProbe(p *probe, o event.Outcome, cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.signalChange()
	now := time.Now()
	if c := b.find(exchangeScope(p.dest), now); c.is(split) && (cause == nil || isCausedByEvent(cause)) {
		c.probeTimeout = max(c.probeTimeout, min(4*now.Sub(b.probes[p]), 3*p.timeout)) // in steps, because a queue that wakes up answers very late
	}
	delete(b.probes, p)
	if isCausedByEvent(cause) && b.find(p.scope, now).is(silent) { // a denial is an answer, too
		delete(b.circuits, p.scope)
	}
	switch {
	case o.Verdict == event.ClosedChannel && isExchangeDenied(cause):
		b.denials[p.group]++
		b.set(exchangeScope(p.dest), denied, deniedTime).denial = o
	case isTopicDenied(cause):
		b.denials[p.group]++
		if !b.find(keyScope(p.dest), now).is(denied) { // more new routing keys may follow
			b.split(p.dest, false)
		}
		b.set(keyScope(p.dest), denied, memoryTime).denial = o
	case isCausedByEvent(cause):
		b.set(scope{event: p.event.ID}, untried, memoryTime).needsConnection = !isOnlyChannelClosed(cause)
	case cause == nil:
		if !b.find(p.scope, now).is(split) {
			b.set(p.scope, closed, memoryTime)
		}
		delete(b.circuits, scope{event: p.event.ID})
		if p.overdueList != "" {
			b.recordAccepted(b.list(p.overdueList), 1)
		}
	}
}

// waitForConfirms returns the outcome of an event that has to wait for a silent queue.
func (b *breaker) waitForConfirms(e *event.Event, dest destination) event.Outcome {
	b.split(dest, true)
	return b.wait(b.listFor(e, dest), "a queue gives no confirms: one event is tried at a time for "+dest.String())
}

// split keeps the exchange of dest split for splitTime, and returns its circuit.
func (b *breaker) split(dest destination, isSilent bool) *circuit {
	c := b.find(exchangeScope(dest), time.Now())
	if !c.is(split) {
		c = b.set(exchangeScope(dest), split, splitTime)
	}
	if c.until = time.Now().Add(splitTime); isSilent {
		c.probeTimeout = max(c.probeTimeout, minProbeTimeout)
	}
	return c
}

// find returns the circuit of a scope, or nil.
func (b *breaker) find(sc scope, now time.Time) *circuit {
	if c := b.circuits[sc]; c != nil && now.Before(c.until) {
		return c
	}
	return nil
}

// set gives a scope a new circuit that is forgotten after d. If there are too many, it forgets a random one, if possible not a split one.
func (b *breaker) set(sc scope, s state, d time.Duration) *circuit {
	for other, c := range b.circuits {
		if len(b.circuits) < maxCircuits {
			break
		}
		if c.state != split || len(b.circuits) > maxCircuits+1 {
			delete(b.circuits, other)
		}
	}
	b.tickSoon()
	b.circuits[sc] = &circuit{state: s, since: time.Now(), until: time.Now().Add(d)}
	return b.circuits[sc]
}

func (b *breaker) signalChange() {
	close(b.changed)
	b.changed = make(chan struct{})
}
