package listener

import (
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Subscription receives the notifications of one outbox. Any goroutine may call its methods.
type Subscription struct {
	listener *Listener
	schema   string
	lockKey  int64 // of the outbox's doorbell lock

	notified, lockChanged, reconnected chan struct{}

	wantsLock bool // whether to hold the doorbell lock; guarded by listener.mu
}

// Subscribe begins to receive the notifications of the outbox in a schema, before or during Run. A schema can have one Subscription at a time.
func (l *Listener) Subscribe(schema string) *Subscription {
	s := &Subscription{
		listener: l, schema: schema, lockKey: sql.DoorbellLockKey(schema),
		notified: make(chan struct{}, 1), lockChanged: make(chan struct{}, 1), reconnected: make(chan struct{}, 1),
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.subscriptions[schema] = s
	if _, isDown := l.outage.Age(); isDown {
		signal(s.lockChanged)
	}
	return s
}

// Close ends the subscription. The doorbell lock is released soon after.
func (s *Subscription) Close() {
	s.RequestNotifications(false)
	s.listener.mu.Lock()
	defer s.listener.mu.Unlock()
	delete(s.listener.subscriptions, s.schema)
}

// Notified returns a channel that receives a value when a writer or another relay has sent a notification. Another relay sends one when it
// has more events than it can publish, and needs help.
func (s *Subscription) Notified() <-chan struct{} { return s.notified }

// LockChanged returns a channel that receives a value when the Listener has taken or released the doorbell lock, and when its connection is
// lost. Writers send notifications only while a relay holds this lock.
func (s *Subscription) LockChanged() <-chan struct{} { return s.lockChanged }

// Reconnected returns a channel that receives a value when a new connection LISTENs. The relay has to look for events then, because
// notifications may have been lost before.
func (s *Subscription) Reconnected() <-chan struct{} { return s.reconnected }

// RequestNotifications sets whether writers should send notifications. The relay needs them only while it sleeps. The change takes effect
// some time after the call. WritersNotify reports whether writers send notifications now.
func (s *Subscription) RequestNotifications(wanted bool) {
	s.listener.mu.Lock()
	defer s.listener.mu.Unlock()
	if s.wantsLock != wanted {
		s.wantsLock = wanted
		signal(s.listener.pingRequested)
	}
}

// WritersNotify reports whether writers send notifications, as RequestNotifications(true) has requested. Transactions with an id below
// firstNotifyingXID may have inserted events before that, and so without a notification.
func (s *Subscription) WritersNotify() (firstNotifyingXID uint64, ok bool) {
	s.listener.mu.Lock()
	defer s.listener.mu.Unlock()
	if session := s.listener.session; session != nil && s.wantsLock {
		firstNotifyingXID, ok = session.doorbells[s.lockKey]
	}
	return firstNotifyingXID, ok
}

// RoundTrip is [Listener.RoundTrip].
func (s *Subscription) RoundTrip() (roundTrip time.Duration, connected bool) {
	return s.listener.RoundTrip()
}

// NotifyOthers sends a notification to the other relays of this outbox, so that they look for events, too. It does nothing while the
// Listener is suspended.
func (s *Subscription) NotifyOthers(ctx context.Context) error {
	if s.listener.currentSuspendReason() != nil {
		return nil
	}
	return s.listener.opts.Notify(ctx, sql.Channel, s.schema+senderSeparator+s.listener.id)
}
