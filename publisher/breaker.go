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
	probeShare  = 8      // a probeGroup may use one in so many of the free channels
	maxDenials  = 50     // in a second, for each probeGroup; each costs RabbitMQ a channel and a log entry

	deniedTime = 250 * time.Millisecond // how long a denial also applies to other events
	splitTime  = time.Minute            // how long an exchange stays split after the last sign of a silent queue, or the last new denied key
	memoryTime = 30 * time.Minute       // how long other circuits are remembered; longer than the usual delay between two attempts
)

// state is the state of a circuit. A missing circuit counts as untried.
type state uint8

const (
	untried  state = iota // the next event is sent as a probe
	closed                // RabbitMQ has answered the probe, so events are sent on the main channel
	halfOpen              // the probe is in flight, and other events wait in memory for its result
	denied                // open, because RabbitMQ has denied the probe; other events get the same outcome
	silent                // open, because the probe's confirm is overdue; other events wait in the table
	split                 // some routing keys of the exchange are denied or silent, so each has a circuit of its own
)

// scope names a circuit: an exchange, one of its routing keys, or a single event that may have closed the main channel.
type scope struct {
	destination
	isKey bool
	event uuid.UUID
}

func exchangeScope(d destination) scope { return scope{destination: destination{exchange: d.exchange}} }

type circuit struct {
	state           state
	since, until    time.Time     // when the state began, and when the circuit is forgotten
	denial          event.Outcome // only if the state is denied
	hasSilentKey    bool          // only if the state is split: whether a queue gave no confirms
	needsConnection bool          // only for a single event: whether it may have closed the whole connection
}

// probeGroup identifies probes that share limits. Events of one type usually go to the same queues, so faulty ones can't use up the probes
// that other types need.
type probeGroup struct {
	exchange, eventType string // exchange is empty unless it is split
	isRetry             bool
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
	probes    map[*probe]struct{}             // the probes in flight
	denials   map[probeGroup]int              // since the last tick
	changed   chan struct{}                   // closed and replaced when a probe ends or is overdue
	lists     map[string]map[string]*waitList // by budget and id
	listCount int
	ticksSoon bool          // whether timer fires within tickInterval
	patience  time.Duration // added to minProbeTimeout; follows the time that RabbitMQ has lately needed to answer probes

	logged     destination // the destination in the last warning
	loggedList *waitList   // its list, whose end is logged, too
}

func newBreaker(exchange string, log *slog.Logger) *breaker {
	return &breaker{
		exchange: exchange, log: log, retryRequests: make(chan event.WaitingFilter, 100), changed: make(chan struct{}),
		timer:    time.NewTimer(memoryTime),
		circuits: map[scope]*circuit{}, probes: map[*probe]struct{}{}, denials: map[probeGroup]int{}, lists: map[string]map[string]*waitList{},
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
	sc := exchangeScope(dest)
	c, own := b.find(sc, now), b.find(scope{event: e.ID}, now)
	group := probeGroup{eventType: e.Type, isRetry: e.Attempt > 1}
	exchange, key := c, b.find(scope{destination: dest, isKey: true}, now)
	isSplit := exchange != nil && exchange.state == split
	if isSplit || key != nil && key.state != closed {
		sc, group.exchange = scope{destination: dest, isKey: true}, dest.exchange
		if c = key; c != nil && c.state == closed && c.since.Before(exchange.since) {
			c = nil
		}
	}
	works := c != nil && c.state == closed || c == nil && !sc.isKey && dest.exchange == b.exchange
	switch {
	case c == nil:
	case c.state == halfOpen:
		return decision{askAgain: b.changed}
	case c.state == denied && now.Sub(c.since) < deniedTime:
		return decision{outcome: c.denial}
	case c.state == silent:
		return decision{outcome: b.waitForConfirms(e, dest)}
	case c.state == closed:
		c.until = now.Add(memoryTime)
	}
	needsProbe := !works || own != nil
	if needsProbe {
		if d, limited := b.limitProbes(e, dest, group); limited {
			return d
		}
	}
	if own != nil && own.needsConnection { // one at a time, because they may have to use the main connection
		for p := range b.probes {
			if p.needsConnection && p.overdueList == "" {
				return decision{askAgain: b.changed}
			}
		}
	}
	if e.Nacked || e.WaitedFor != "" && !works {
		if l := b.listOf(e, dest); !l.takeTurn() {
			return decision{outcome: b.wait(l, "")}
		}
	}
	if !needsProbe {
		return decision{send: true}
	}
	p := &probe{event: *e, dest: dest, scope: sc, group: group, needsConnection: own != nil && own.needsConnection}
	p.startedAt, p.wasDenied = time.Now(), key != nil && key.state == denied
	if isSplit && exchange.hasSilentKey && own == nil { // an event that is itself in doubt needs its verdict, however late
		p.timeout = minProbeTimeout + b.patience
	}
	b.probes[p] = struct{}{}
	if !works {
		p.circuit = b.set(sc, halfOpen, memoryTime)
	}
	return decision{probe: p}
}

// limitProbes reports whether a group can't have another probe now, and what to do with the event instead.
func (b *breaker) limitProbes(e *event.Event, dest destination, group probeGroup) (_ decision, limited bool) {
	if b.denials[group] >= maxDenials {
		reason := "not tried yet, because RabbitMQ denies many other destinations: " + dest.String()
		return decision{outcome: b.wait(b.list(untriedBudget+"/"), reason)}, true
	}
	used, endsSoon := 0, false
	for p := range b.probes {
		if p.group == group {
			used++
		}
		endsSoon = endsSoon || p.overdueList == "" && (p.group == group || len(b.probes) == maxProbes)
	}
	switch {
	case used*probeShare < maxProbes-len(b.probes):
		return decision{}, false
	case endsSoon:
		return decision{askAgain: b.changed}, true
	}
	return decision{outcome: b.waitForConfirms(e, dest)}, true
}

// suspect records that an event got no confirm on the main channel. Whatever may be the cause has to pass a probe again.
func (b *breaker) suspect(e *event.Event, dest destination, cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.find(exchangeScope(dest), time.Now())
	switch {
	case isExchangeDenied(cause) && (c == nil || c.state != split):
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
	o.Verdict, p.overdueList, p.scope = event.Unknown, o.Destination, scope{destination: p.dest, isKey: true}
	p.circuit = b.set(p.scope, silent, memoryTime)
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
	delete(b.probes, p)
	if p.timeout > 0 && (cause == nil || isCausedByEvent(cause)) { // grows in steps, because a silent queue that wakes up answers very late
		b.patience = max(b.patience, min(4*time.Since(p.startedAt), 3*p.timeout)-minProbeTimeout)
	}
	isCurrent := p.circuit != nil && b.circuits[p.scope] == p.circuit
	if isCurrent {
		delete(b.circuits, p.scope)
	}
	switch {
	case o.Verdict == event.ClosedChannel && isExchangeDenied(cause):
		b.denials[p.group]++
		b.set(exchangeScope(p.dest), denied, deniedTime).denial = o
	case isTopicDenied(cause):
		b.denials[p.group]++
		if !p.wasDenied { // more new routing keys may follow
			b.split(p.dest, false)
		}
		b.set(scope{destination: p.dest, isKey: true}, denied, memoryTime).denial = o
	case isCausedByEvent(cause):
		b.set(scope{event: p.event.ID}, untried, memoryTime).needsConnection = !isOnlyChannelClosed(cause)
	case cause == nil:
		delete(b.circuits, scope{event: p.event.ID})
		if isCurrent {
			b.set(p.scope, closed, memoryTime)
		}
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
	if c == nil || c.state != split {
		c = b.set(exchangeScope(dest), split, splitTime)
	}
	c.until, c.hasSilentKey = time.Now().Add(splitTime), c.hasSilentKey || isSilent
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
