package dispatcher

import (
	"cmp"
	"context"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// ownerTimeout is how long an owner that has work may be silent before a standby replaces it.
	ownerTimeout = 2 * time.Second
	// heartbeatInterval is how often such an owner shows that it is alive, and how often a standby looks.
	heartbeatInterval = ownerTimeout / 4
)

// standBy waits until this relay owns the outbox, in the term id. It returns false if ctx is done first.
//
// Each heartbeat says when the next one is due: soon while the owner is busy, otherwise after its next scan. A standby takes over if that
// time has passed. After a notification, and if isStart is true, the owner also owes a heartbeat. The standby then reads the heartbeat, and
// takes over if it stays unchanged for ownerTimeout from that read on.
func (d *Dispatcher) standBy(ctx context.Context, id scanner.Term, isStart bool) bool {
	var last scanner.Owner
	var owedSince time.Time // zero if the owner owes nothing but its promise
	for hasNews := isStart; d.awaitBroker(ctx); {
		lookedAt := time.Now()
		owner, err := d.table.ReadOwner(ctx)
		if err != nil || owner.Heartbeat != last.Heartbeat { // after an error the owner may have the same trouble
			owedSince = time.Time{}
		}
		if err == nil && hasNews && owedSince.IsZero() {
			owedSince = time.Now()
		}
		isSilent := !owedSince.IsZero() && lookedAt.Sub(owedSince) >= ownerTimeout
		if err == nil && (owner.Term == 0 || owner.Term.IsOfSameRelay(id) || owner.ValidForSeconds < 0 || isSilent) {
			var ok bool
			if ok, err = d.takeOver(ctx, owner, id); ok {
				return true
			}
		}
		if err != nil {
			d.outage.wait(ctx, err)
			last, hasNews = scanner.Owner{}, true // notifications may have been lost
			continue
		}
		d.outage.end()
		if owner.Instance != last.Instance && owner.Term != 0 {
			d.opts.Logger.Info("standing by: another relay owns the outbox", "owner", owner.Instance)
		}
		// Wake an owner that has got no notification. But do not answer a notification, or two standbys would answer each other for ever.
		if !owedSince.IsZero() && (last.Term == 0 || !hasNews && lookedAt.Sub(owedSince) >= ownerTimeout/2) {
			d.notifyOthers(ctx)
		}
		last = owner
		hasNews = d.awaitNextLook(ctx, owner, !owedSince.IsZero())
	}
	return false
}

// awaitNextLook waits until a standby has to look at the owner again. It reports whether a notification has come, or may have been lost.
func (d *Dispatcher) awaitNextLook(ctx context.Context, owner scanner.Owner, isOwed bool) (hasNews bool) {
	wait, notified := min(event.ToDuration(owner.ValidForSeconds), d.ScanInterval()), d.listener.Notified()
	if isOwed || wait <= 0 {
		wait, notified = heartbeatInterval, nil
	}
	select {
	case <-ctx.Done():
	case <-time.After(wait):
	case <-d.intervalChanged:
	case <-d.listener.ConnectionChanged():
		return true
	case <-d.listener.Requested(): // the owner may have given up the outbox
		return true
	case <-notified:
		return true
	}
	return false
}

// awaitBroker waits until events can be published, because a relay without RabbitMQ must not own the outbox. It returns false if ctx is done.
func (d *Dispatcher) awaitBroker(ctx context.Context) bool {
	select {
	case <-d.broker.Ready():
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// takeOver tries to replace an owner, which may be this relay in its last term, or none.
func (d *Dispatcher) takeOver(ctx context.Context, previous scanner.Owner, id scanner.Term) (ok bool, err error) {
	ok, err = d.table.TakeOver(ctx, previous.Term, id, ownerTimeout)
	if ok && !previous.Term.IsOfSameRelay(id) {
		d.opts.Logger.Info("this relay owns the outbox", "previous_owner", cmp.Or(previous.Instance, "none"))
	}
	return ok, err
}

// resign gives up the outbox, and tells the standbys. If that fails, they notice that this relay is silent.
func (d *Dispatcher) resign(ctx context.Context, id scanner.Term) {
	ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
	defer cancel()
	if ok, _ := d.table.Resign(ctx, id); ok {
		d.opts.Logger.Info("this relay has given up the outbox")
		d.notifyOthers(ctx)
	}
}

func (d *Dispatcher) notifyOthers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, ownerTimeout)
	defer cancel()
	if err := d.listener.NotifyOthers(ctx); err != nil {
		d.opts.Logger.Debug("other relays not notified", "error", err)
	}
}
