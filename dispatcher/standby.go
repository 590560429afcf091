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
// With each sign of life the owner promises when the next will come: soon while it is busy, otherwise after its next scan. It is replaced
// if it breaks that promise. It also owes a sign of life after each notification, and after the start of this relay.
func (d *Dispatcher) standBy(ctx context.Context, id scanner.Term) bool {
	var last scanner.Owner
	owedSince := time.Now() // zero if the owner owes nothing but its promise
	for d.awaitBroker(ctx) {
		lookedAt := time.Now()
		owner, err := d.table.ReadOwner(ctx)
		if err == nil && last.Term != 0 && owner.Heartbeat != last.Heartbeat {
			owedSince = time.Time{}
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
			last, owedSince = scanner.Owner{}, time.Now() // the owner may have the same trouble
			continue
		}
		d.outage.end()
		if owner.Instance != last.Instance && owner.Term != 0 {
			d.opts.Logger.Info("standing by: another relay owns the outbox", "owner", owner.Instance)
		}
		if !owedSince.IsZero() && (last.Term == 0 || lookedAt.Sub(owedSince) >= ownerTimeout/2) {
			d.notifyOthers(ctx) // wakes an owner that has got no notification
		}
		last = owner
		owedSince = d.awaitNextLook(ctx, owner, owedSince)
	}
	return false
}

// awaitNextLook waits until a standby has to look at the owner again. It returns since when the owner owes a sign of life.
func (d *Dispatcher) awaitNextLook(ctx context.Context, owner scanner.Owner, owedSince time.Time) time.Time {
	wait, notified := min(event.ToDuration(owner.ValidForSeconds), d.ScanInterval()), d.listener.Notified()
	if !owedSince.IsZero() || wait <= 0 {
		wait, notified = heartbeatInterval, nil
	}
	select {
	case <-ctx.Done():
	case <-time.After(wait):
	case <-d.intervalChanged:
	case <-d.listener.ConnectionChanged():
	case <-d.listener.Requested(): // the owner may have given up the outbox
		return cmp.Or(owedSince, time.Now())
	case <-notified:
		owedSince = time.Now()
		sleep(ctx, heartbeatInterval, d.listener.Requested())
	}
	return owedSince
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
	ctx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	if err := d.listener.NotifyOthers(ctx); err != nil {
		d.opts.Logger.Debug("other relays not notified", "error", err)
	}
}
