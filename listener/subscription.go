package listener

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// Subscription tells one outbox when it may have news. Any goroutine may call its methods.
type Subscription struct {
	listener *Listener
	schema   string

	notified          chan struct{}
	requested         chan struct{}
	relayNotified     chan struct{}
	connectionChanged chan struct{}

	// Listener.mu guards these fields.
	counter uint32 // the oid of the outbox's counter; 0 until it was found
	known   int64  // a value of the counter: all commits up to this one have ended, and the outbox was woken afterwards
}

// Subscribe returns a Subscription for the outbox in a schema, before or during Run. The caller has to poll once afterwards. A schema can
// have one open Subscription at a time.
func (l *Listener) Subscribe(schema string) *Subscription {
	s := &Subscription{
		listener:          l,
		schema:            schema,
		notified:          make(chan struct{}, 1),
		requested:         make(chan struct{}, 1),
		relayNotified:     make(chan struct{}, 1),
		connectionChanged: make(chan struct{}, 1),
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.subscriptions[s.schema], l.countersFoundAt = s, time.Time{}
	if _, isDown := l.outage.Age(); isDown {
		chans.Signal(s.connectionChanged)
	}
	chans.Signal(l.checkRequested) // for writers that are silent because of a notification that came before this call
	return s
}

// Close ends the subscription.
func (s *Subscription) Close() {
	l := s.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.subscriptions, s.schema)
	l.countersFoundAt = time.Time{}
}

// Notified returns a channel that receives a value after a writer has committed to the outbox, whether it has notified or not.
func (s *Subscription) Notified() <-chan struct{} { return s.notified }

// Requested returns a channel that receives a value after an operator has changed events or pauses.
func (s *Subscription) Requested() <-chan struct{} { return s.requested }

// RelayNotified returns a channel that receives a value after another relay has called NotifyOthers.
func (s *Subscription) RelayNotified() <-chan struct{} { return s.relayNotified }

// ConnectionChanged returns a channel that receives a value when notifications begin or cease to arrive. RoundTrip tells which. The caller
// has to poll then, because notifications may have been lost.
func (s *Subscription) ConnectionChanged() <-chan struct{} { return s.connectionChanged }

// RoundTrip is [Listener.RoundTrip].
func (s *Subscription) RoundTrip() (roundTrip time.Duration, connected bool) {
	return s.listener.RoundTrip()
}

// NotifyOthers sends a notification to the other relays of this outbox.
func (s *Subscription) NotifyOthers(ctx context.Context) error {
	return s.listener.opts.UseOutboxConn(ctx, func(conn *pgx.Conn) error { return s.listener.notify(ctx, conn, s.schema) })
}

// recordNotification handles a notification for the outbox. number is the value that a writer got from the counter, or 0 for another sender.
// The caller holds Listener.mu.
func (s *Subscription) recordNotification(sender string, number int64) {
	switch {
	case strings.HasPrefix(sender, relayPrefix):
		chans.Signal(s.relayNotified)
	case number == 0:
		chans.Signal(s.requested)
	default:
		chans.Signal(s.notified)
		if number == s.known+1 { // so the check that follows need not wake the outbox again
			s.known = number
		}
	}
}

// recordCounter handles the value of the counter that a check has read. isCommitting reports whether a writer held the outbox's commit lock
// after that. The caller holds Listener.mu.
func (s *Subscription) recordCounter(value int64, isCommitting bool) {
	if isOnlyCommitRunning := isCommitting && value == s.known+1; value != s.known && !isOnlyCommitRunning {
		chans.Signal(s.notified)
	}
	if !isCommitting {
		s.known = value
	}
}
