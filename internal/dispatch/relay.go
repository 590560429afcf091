// Package dispatch contains the dispatcher, which moves events from the outbox table to RabbitMQ. The package decides when to poll the table,
// how many events may be in flight, what each outcome means for an event, and how to shut down. It contains neither SQL nor AMQP: it
// reaches PostgreSQL through the interfaces Outbox, Maintenance and Listener, and RabbitMQ through the interface Broker.
//
// Run starts these goroutines, and runs mark itself. The first three end in the order of this list:
//
//	dispatch      claims events and publishes them
//	awaitConfirms waits for the outcomes of a batch; there is a goroutine for each batch
//	mark        writes the outcomes of one or more batches to the table, in one statement
//	maintain      takes over events of dead relays, deletes old events and saves reports
//	keepLeases    renews the leases of events in flight; slow maintenance must not delay this
//	retryWaiting  makes events due as soon as their queue accepts messages again
//	releaseHeld   makes events due as soon as the earlier events with the same ordering key are finished
//
// The type window limits the number and the size of the events in flight. If the limit is reached, dispatch waits. Only events with the
// same ordering key are sent in order.
//
// Terms:
//
//	batch    events that were claimed together, and are published and marked together
//	mark   to write the outcomes of events to the table
//	sleep    to wait until a writer notifies the relay or the scan interval is over; writers do not notify a relay that is awake
//	doorbell the notification with which a writer wakes a sleeping relay (docs/design.md)
//	frontier the sequence number up to which the relay has polled the table (docs/design.md)
//	suspect  an event that may have crashed the relays that claimed it before
package dispatch

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stats"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Outbox is the table of events. Only the dispatch goroutine calls the methods that claim events.
type Outbox interface {
	// ClaimNotified claims the first new events after a notification, with a quicker statement than ClaimFresh.
	ClaimNotified(ctx context.Context, limit scanner.Limit) (scanner.Claim, scanner.DatabaseState, error)
	// ClaimFresh claims events that have never been claimed. It starts at the frontier, the sequence number up to which earlier calls have
	// searched, or at the lowest sequence number if fromStart is true.
	ClaimFresh(ctx context.Context, fromStart bool, limit scanner.Limit) (scanner.Claim, scanner.DatabaseState, error)
	// ClaimDue claims retries and scheduled events that are due. A suspect is an event that may have crashed the relays that claimed it
	// before. If suspects is true, ClaimDue claims a single suspect; otherwise it claims no suspects.
	ClaimDue(ctx context.Context, suspects bool, limit scanner.Limit) (scanner.Claim, scanner.DueState, error)

	// Mark writes the outcomes of events to the table. unmarked contains the ids of events whose outcome was not written, each with the
	// reason.
	Mark(ctx context.Context, marks []event.Mark) (unmarked map[uuid.UUID]error, err error)
	// RetryWaiting makes events due now that wait for a retry, and returns their number. filter selects them. maxDelay is the longest delay of
	// a retry, so RetryWaiting does not search for events that are due later.
	RetryWaiting(ctx context.Context, filter event.WaitingFilter, maxDelay time.Duration) (int, error)
}

// Maintenance contains the operations on the table that the relay runs at regular intervals, besides claiming and marking events.
type Maintenance interface {
	// ExpireLeases takes over the events whose lease has expired because their relay has died, and returns them.
	ExpireLeases(ctx context.Context) ([]scanner.ExpiredEvent, error)
	// RenewLeases renews the leases of the given events, which this relay has claimed.
	RenewLeases(ctx context.Context, events []scanner.ClaimedEvent) error
	// Prune deletes the old events in the next part of the table. wait is the time to wait before the next call.
	Prune(ctx context.Context) (pruned scanner.PruneResult, wait time.Duration, err error)
	// Release makes events with these ordering keys due if they had to wait for an earlier event that is finished now. It returns their
	// number.
	Release(ctx context.Context, orderingKeys []string) (released int, err error)
	// FindReleasable returns the ordering keys of events that still wait although the earlier events are finished. Release makes these events
	// due.
	FindReleasable(ctx context.Context) (orderingKeys []string, err error)
	// SaveReport saves the relay's report about itself, which `outbox-relay status` prints.
	SaveReport(ctx context.Context, report event.Report) error

	// The remaining methods are about refused events. An event is refused if PostgreSQL returns an error for its row, although the same
	// statement works for other rows, for example because a trigger forbids the change or a value is damaged.

	// MarkRefused tries again to write the outcomes of refused events, and returns the number of those that became PUBLISHED.
	MarkRefused(ctx context.Context) (published int, err error)
	// CountRefused returns the number of refused events, and an error if PostgreSQL refuses every event.
	CountRefused() (events int, allRefusedErr error)
	// NewlyRefused returns the events that PostgreSQL has begun to refuse since the last call.
	NewlyRefused() []event.Refusal
}

// Await waits until RabbitMQ has answered for all events of one call of Publish, and returns their outcomes in the same order. If ctx is
// done first, the remaining outcomes are Unknown.
type Await = func(ctx context.Context) []event.Outcome

// Broker is the connection to RabbitMQ.
type Broker interface {
	// Ready returns a channel that is closed as soon as events can be published.
	Ready() <-chan struct{}
	// Publish sends events without waiting for their confirms. If ctx is done first, the remaining events are Unsent. Several goroutines may
	// call it at the same time.
	Publish(ctx context.Context, events []event.Event) Await
}

// Listener receives the notifications with which writers wake the relay when they insert events. While the relay
// sleeps, it also holds a lock in PostgreSQL that makes writers notify. Without this lock they do not, because notifications slow them down.
type Listener interface {
	Notified() <-chan struct{}              // receives a value when a writer or another relay has notified this one
	Reconnected() <-chan struct{}           // receives a value when the listener has reconnected; notifications may have been lost
	LockChanged() <-chan struct{}           // receives a value when the lock that makes writers notify was taken, released or lost
	RequestNotifications(wanted bool)       // takes this lock if wanted is true, else releases it; returns before this is done
	NotifyOthers(ctx context.Context) error // notifies the other relays
	// WritersNotify reports whether writers notify the relay. Transactions with an id below firstNotifyingXID may have inserted events before
	// that, and so without a notification.
	WritersNotify() (firstNotifyingXID uint64, ok bool)
	// RoundTrip returns how long the relay's last test notification to itself took, or 0 if none has arrived yet. connected reports whether
	// notifications arrive now.
	RoundTrip() (roundTrip time.Duration, connected bool)
}

// Options configure a Relay.
type Options struct {
	ScanInterval     time.Duration // maximum time between two polls while the relay sleeps
	BatchSize        int           // maximum number of events in one claim
	Lease            time.Duration // time from the last renewal of a lease until other relays may take over the events
	Policy           Policy
	Grace            time.Duration // maximum time from the end of Run's context until Run returns
	MaxInFlight      int           // maximum number of events in flight
	MaxInFlightBytes int64         // maximum size of the payloads and headers in flight; a single event may be larger
	Logger           *slog.Logger
	Metrics          *Metrics

	// RetryRequests receives a filter when a destination accepts messages again. The filter selects the events that wait for this destination.
	// The channel may be nil.
	RetryRequests <-chan event.WaitingFilter

	// Trace is called for each attempt whose outcome was written to the table, always by the same goroutine. It returns the id of the
	// attempt's trace, or "" if it has none. Trace may be nil.
	Trace func(event.Attempt) (traceID string)
}

// Relay moves events from the table to RabbitMQ. Run may be called once.
type Relay struct {
	opts        Options
	outbox      Outbox
	maintenance Maintenance
	broker      Broker
	listener    Listener

	window   *window
	takeover takeoverGuard
	outage   outageLog // logs outages of the database
	eventLog limitedLog
	stats    *stats.Stats
	finished finishedKeys // ordering keys whose next event may have to be made due

	scanInterval atomic.Int64  // in nanoseconds
	pollNow      chan struct{} // makes the dispatcher poll at once, because an event is due earlier than expected

	expiryFailures repeatedFailure // counts failures to take over events whose lease has expired

	// Only the maintenance goroutine uses these.
	wereRefused          bool      // whether the relay has logged refused events; if so, it also logs when there are none any more
	reportFailed         bool      // whether the last report could not be saved
	pruneRefusalLoggedAt time.Time // when the relay last logged that PostgreSQL refuses to delete some events
}

// New returns a Relay without starting it. If listener is nil, only polling finds events.
func New(opts Options, outbox Outbox, maintenance Maintenance, broker Broker, listener Listener) *Relay {
	if listener == nil {
		listener = noListener{}
	}
	r := &Relay{
		opts: opts, outbox: outbox, maintenance: maintenance, broker: broker, listener: listener,
		window: newWindow(opts.MaxInFlight, opts.MaxInFlightBytes), takeover: takeoverGuard{lease: opts.Lease},
		outage: outageLog{log: opts.Logger}, eventLog: limitedLog{log: opts.Logger}, stats: stats.New(),
		pollNow: make(chan struct{}, 1), finished: newFinishedKeys(),
	}
	r.scanInterval.Store(int64(opts.ScanInterval))
	return r
}

// ScanInterval returns the current scan interval. Any goroutine may call it.
func (r *Relay) ScanInterval() time.Duration { return time.Duration(r.scanInterval.Load()) }

// SetScanInterval changes the scan interval while the relay runs. Any goroutine may call it.
func (r *Relay) SetScanInterval(interval time.Duration) {
	r.scanInterval.Store(int64(interval))
	r.requestPoll() // because the dispatcher may sleep for the old interval
}

// DatabaseError returns the last error of the database while the relay waits for the database to recover, and nil while the database works.
// Any goroutine may call it.
func (r *Relay) DatabaseError() error { return r.outage.err() }

// Run moves events until ctx is done. Then it claims no more events, waits for the outstanding confirms, makes unconfirmed events PENDING
// again, and returns within Options.Grace. It returns the number of events whose outcome could not be written to the table in time. These
// events are sent again when their leases end.
func (r *Relay) Run(ctx context.Context) (unmarked int) {
	// The last quarter of the grace is reserved for writing outcomes to the table. Events without a confirm at that time become PENDING
	// again.
	confirmCtx, cancel := withGrace(ctx, r.opts.Grace*3/4)
	defer cancel()
	markCtx, cancel := withGrace(ctx, r.opts.Grace)
	defer cancel()

	dispatcher := newDispatcher(r)
	maintenanceCtx, stopMaintenance := context.WithCancel(markCtx)
	var maintenance sync.WaitGroup
	maintenance.Go(func() { r.maintain(ctx) })
	maintenance.Go(func() { r.keepLeases(maintenanceCtx) })
	maintenance.Go(func() { r.retryWaiting(maintenanceCtx) })
	maintenance.Go(func() { r.releaseHeld(maintenanceCtx) })
	go dispatcher.dispatch(ctx, confirmCtx)
	unmarked = r.mark(markCtx, dispatcher.confirmed) // until dispatch closes this channel
	stopMaintenance()
	maintenance.Wait()
	r.releaseForOthers(markCtx)
	r.eventLog.flush(0)
	return unmarked
}

// withGrace returns a context that ends later than ctx, by the duration grace. It contains the values of ctx.
func withGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	graceCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return graceCtx, func() { stop(); cancel() }
}

// noListener is the Listener for --wake=none. It never receives a notification.
type noListener struct{}

func (noListener) Notified() <-chan struct{}          { return nil }
func (noListener) Reconnected() <-chan struct{}       { return nil }
func (noListener) LockChanged() <-chan struct{}       { return nil }
func (noListener) RequestNotifications(bool)          {}
func (noListener) WritersNotify() (uint64, bool)      { return 0, false }
func (noListener) NotifyOthers(context.Context) error { return nil }
func (noListener) RoundTrip() (time.Duration, bool)   { return 0, false }
