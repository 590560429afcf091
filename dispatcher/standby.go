package dispatcher

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// answerTimeout is how long a standby waits for a heartbeat after it has asked for one.
	answerTimeout = ownerTimeout / 2
	// slowLookFactor is how many seconds more the owner gets for each second by which a look was too slow.
	slowLookFactor = 4
	// handoverTimeout is the timeout for giving up the outbox, for telling the standbys, and for the last report. It
	// includes the wait for a connection, and all outboxes need one when the relay stops.
	handoverTimeout = 4 * time.Second
)

// standby is the state of a relay that waits for the outbox. docs/ownership.md explains when it takes over.
type standby struct {
	*Dispatcher
	id    scanner.Term  // the term that this relay would begin
	owner scanner.Owner // as of the last look; zero before the first one, and after an error

	hasNews   bool // whether the outbox may have got work since the last look
	hasFailed bool // whether a look has failed

	// The heartbeat of an idle owner is valid for long, and does not show whether the owner will take new work. So after news the standby
	// expects another heartbeat.
	expectedSince time.Time // zero if it expects none
	askedAt       time.Time // when it has asked the owner for that heartbeat; zero if it has not
}

// standBy waits until this relay owns the outbox, in the term id. isOwner is false if ctx is done first. replaced is the other relay that was
// the owner until then, or nil. isStart is true for a relay that has just started, and so has not seen the notifications of events that may wait.
func (d *Dispatcher) standBy(ctx context.Context, id scanner.Term, isStart bool) (replaced *scanner.Owner, isOwner bool) {
	s := &standby{Dispatcher: d, id: id, hasNews: isStart}
	for d.awaitBroker(ctx) {
		isOwner, err := s.look(ctx)
		switch {
		case isOwner && s.isFree():
			return nil, true
		case isOwner:
			return &s.owner, true
		case err != nil:
			// Notifications may have been lost. The owner may have had the same trouble, so the wait for its answer begins again.
			s = &standby{Dispatcher: d, id: id, hasNews: true, hasFailed: true}
			d.outage.wait(ctx, err)
		default:
			d.outage.end()
			s.awaitNextLook(ctx)
		}
	}
	return nil, false
}

// look reads the owner and its heartbeat, and takes over if it may. It reports whether this relay owns the outbox now.
func (s *standby) look(ctx context.Context) (isOwner bool, err error) {
	lookedAt := time.Now() // before the statement, so that a slow answer does not count against the owner
	owner, err := s.table.ReadOwner(ctx)
	if err != nil {
		return false, err
	}
	previous := s.owner
	s.owner = owner
	s.updateExpectation(owner.Heartbeat != previous.Heartbeat)
	if s.believesItOwns && !owner.Term.IsOfSameRelay(s.id) {
		s.logLoss(ctx)
	}

	if s.mayTakeOver(lookedAt) {
		if isOwner, err = s.takeOver(ctx); isOwner || err != nil {
			return isOwner, err
		}
	}
	if owner.Term != 0 && owner.Instance != previous.Instance {
		s.opts.Logger.Info("standing by: another relay owns the outbox", "owner", owner.Instance)
	}
	// The owner usually gets the same notifications, and then writes a heartbeat unasked. It does not know that a standby has just come.
	isFirstLook := previous.Term == 0
	if s.expectsHeartbeat() && s.askedAt.IsZero() && (isFirstLook || lookedAt.Sub(s.expectedSince) >= ownerTimeout-answerTimeout) {
		if s.notifyOthers(ctx, ownerTimeout) {
			s.askedAt = time.Now()
		}
	}
	return false, nil
}

// updateExpectation is called after each look. A heartbeat that this look has seen may be older than the news, so it does not count for them.
func (s *standby) updateExpectation(hasNewHeartbeat bool) {
	if hasNewHeartbeat {
		s.expectedSince = time.Time{}
		s.askedAt = time.Time{}
	}
	if s.hasNews && !s.expectsHeartbeat() {
		s.expectedSince = time.Now()
	}
	s.hasNews = false
}

func (s *standby) expectsHeartbeat() bool { return !s.expectedSince.IsZero() }

// isFree reports whether no other relay owned the outbox at the last look.
func (s *standby) isFree() bool { return s.owner.Term == 0 || s.owner.Term.IsOfSameRelay(s.id) }

// mayTakeOver reports whether the outbox was free at the time of a look, or its owner has to be replaced.
func (s *standby) mayTakeOver(lookedAt time.Time) bool {
	extra := extraTime(time.Since(lookedAt))
	hasExpired := s.owner.ValidForSeconds < -extra.Seconds()
	isUnanswered := !s.askedAt.IsZero() && lookedAt.Sub(s.askedAt) >= answerTimeout+extra &&
		lookedAt.Sub(s.expectedSince) >= ownerTimeout
	return s.isFree() || hasExpired || isUnanswered
}

// extraTime returns how much later than usual the owner's heartbeat may come, if the standby's look took so long.
//
// Looks and heartbeats wait in the same queue for a connection. So after a slow look, this relay's own heartbeats would
// be late, too. Without extra time, two overloaded relays would take outboxes from each other again and again, and the
// statements of these takeovers would keep them overloaded.
func extraTime(lookTook time.Duration) time.Duration {
	return slowLookFactor * max(lookTook-heartbeatInterval, 0)
}

// takeOver tries to replace the owner, which may be this relay in its last term, or none.
func (s *standby) takeOver(ctx context.Context) (ok bool, err error) {
	isRenewal := s.owner.Term.IsOfSameRelay(s.id)
	// A relay whose claims fail renews its term after each failure, and that must not restart its failureTimeout. But if it could not even read
	// the owner, the whole database was away, and the relay gets the full time again.
	keepsOutage := isRenewal && !s.hasFailed
	validFor := ownerTimeout
	if keepsOutage {
		validFor = s.validityWhileFailing()
	}
	if ok, err = s.table.TakeOver(ctx, s.owner, s.id, validFor); !ok {
		return false, err
	}
	s.believesItOwns = true
	if !keepsOutage {
		s.outage.end()
	}
	if !isRenewal {
		s.opts.Logger.Info("this relay owns the outbox", "previous_owner", cmp.Or(s.owner.Instance, "none"))
	}
	return true, nil
}

// logReplacement logs that this relay has taken the outbox from an owner that had not given it up, and what has become of that owner.
// It runs beside the new term, so that events do not wait for its statement.
func (d *Dispatcher) logReplacement(ctx context.Context, previousOwner string) {
	ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
	defer cancel()
	var cause string
	switch isConnected, err := d.table.IsConnected(ctx, previousOwner); {
	case err != nil:
		cause = "its heartbeat has stopped"
	case isConnected:
		cause = "PostgreSQL still has its sessions: it hangs, its host or network is gone, or its statements keep failing; see its log"
	default:
		cause = "it has no connection to PostgreSQL: its process has died, or can't reach the server"
	}
	d.opts.Logger.Warn("the owner of the outbox has failed: this relay takes over", "previous_owner", previousOwner, "cause", cause)
}

// logLoss logs that a term of this relay was ended from outside, and by whom.
func (d *Dispatcher) logLoss(ctx context.Context) {
	d.believesItOwns = false
	ctx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	var cause string
	switch owner, err := d.table.ReadOwner(ctx); {
	case err != nil:
		cause = "unknown: " + err.Error()
	case owner.Term == 0:
		cause = "it has no owner now: PostgreSQL has crashed or failed over, the table owner was emptied, or a later owner has stopped"
	default:
		cause = "relay " + owner.Instance + " has taken over"
	}
	d.opts.Logger.Warn("this relay has lost the outbox", "cause", cause)
}

// awaitNextLook waits until the standby has to look at the owner again.
func (s *standby) awaitNextLook(ctx context.Context) {
	wait := min(event.ToDuration(s.owner.ValidForSeconds), s.restOfInterval(time.Now()))
	notified := s.listener.Notified()
	if s.expectsHeartbeat() || wait <= 0 {
		wait = heartbeatInterval
		notified = nil // so that a stream of events does not cause a look for each
	}
	select {
	case <-ctx.Done():
	case <-time.After(wait):
	case <-s.intervalChanged:
	case <-s.listener.RelayNotified(): // the owner may have given up the outbox
		s.reportAfterRelayNotification()
	case <-s.listener.ConnectionChanged(): // notifications may have been lost
		s.hasNews = true
	case <-s.listener.Requested():
		s.hasNews = true
	case <-notified:
		s.hasNews = true
	}
}

// awaitBroker waits until events can be published, because a relay without RabbitMQ must not own the outbox. It returns false if ctx is done.
func (d *Dispatcher) awaitBroker(ctx context.Context) bool {
	countCtx, stopCounting := context.WithCancel(ctx)
	var counting sync.WaitGroup
	counting.Go(func() { d.countBacklogWithoutBroker(countCtx) })
	select {
	case <-d.broker.Ready():
	case <-ctx.Done():
	}
	stopCounting()
	counting.Wait()
	return ctx.Err() == nil
}

// resign gives up the outbox, and tells the standbys. If that fails, they take over when the last heartbeat has expired.
func (d *Dispatcher) resign(ctx context.Context, id scanner.Term) {
	resignCtx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	if ok, _ := d.table.Resign(resignCtx, id); ok {
		d.believesItOwns = false
		d.opts.Logger.Info("this relay has given up the outbox")
		d.notifyOthers(ctx, handoverTimeout)
	}
}

// notifyOthers makes the owner write a heartbeat, and the standbys look at the owner. It reports whether the notification was sent.
func (d *Dispatcher) notifyOthers(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := d.listener.NotifyOthers(ctx)
	if err != nil {
		d.opts.Logger.Debug("other relays not notified", "error", err)
	}
	return err == nil
}
