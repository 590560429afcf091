// Package dispatch contains the dispatcher, which moves events from the outbox table to RabbitMQ. It decides when to poll the table,
// how many events may be in flight, what each outcome means for an event, and how to shut down. It contains neither SQL nor AMQP: it
// reaches PostgreSQL through Table and the interface Listener, and RabbitMQ through the interface Broker.
//
// Run starts these goroutines, and runs mark itself. The first three end in the order of this list:
//
//	dispatch      claims events and publishes them
//	awaitConfirms waits for the outcomes of a batch; there is a goroutine for each batch
//	mark          writes the outcomes of one or more batches to the table, in one statement
//	periodic.Run  has a goroutine for each periodic job (jobs.go)
//	retryWaiting  makes events due that wait for a destination, when the publisher asks for them
//	releaseHeld   makes events due as soon as the earlier events with the same ordering key are finished
//
// The type window limits the number and the size of the events in flight. If the limit is reached, dispatch waits. Only events with the
// same ordering key are sent in order.
//
// Terms:
//
//	batch    events that were claimed together, and are published and marked together
//	mark     to write the outcomes of events to the table
//	sleep    to wait until the listener wakes the relay or the scan interval is over
//	frontier the sequence number up to which the relay has polled the table (docs/design.md)
//	lane     a group of due events with its own share of the window (scanner.Lane)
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
	"github.com/outbox-relay/outbox-relay/internal/periodic"
	"github.com/outbox-relay/outbox-relay/internal/stats"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// Outbox claims and marks events. Only the dispatch goroutine calls the methods that claim events.
type Outbox interface {
	// ClaimNotified claims a few ordinary new events, more quickly than ClaimNew. In any other case it claims nothing.
	ClaimNotified(ctx context.Context, limit scanner.Limit) (scanner.Claim, error)
	// ClaimNew claims events that have never been claimed. It starts at the frontier, the sequence number up to which earlier calls have
	// searched, or at the lowest sequence number if fromStart is true.
	ClaimNew(ctx context.Context, fromStart bool, limit scanner.Limit) (scanner.Claim, scanner.DatabaseState, error)
	// Scan searches from the lowest sequence number without claiming. The next ClaimNew takes what it has found.
	Scan(ctx context.Context) (mayResume bool, err error)
	// ClaimDue claims the due events of a lane: a single suspect if suspects is true, and otherwise no suspects.
	ClaimDue(ctx context.Context, lane scanner.Lane, suspects bool, limit scanner.Limit) (claim scanner.Claim, hasSuspects bool, err error)

	// Mark writes the outcomes of events to the table. unmarked contains the ids of events whose outcome was not written, each with the
	// reason.
	Mark(ctx context.Context, marks []event.Mark) (unmarked map[uuid.UUID]error, err error)
	// RetryWaiting makes events due now that wait for a destination, and returns their number.
	RetryWaiting(ctx context.Context, filter event.WaitingFilter) (int, error)
	// ResumeEvents makes some of the events due whose pause has ended.
	ResumeEvents(ctx context.Context) (resumed int, more bool, err error)
}

// Table contains the operations on the outbox table, grouped by the part of the relay that uses them. The package scanner provides them.
type Table struct {
	Outbox   Outbox
	Leases   Leases
	Held     HeldEvents
	Refusals Refusals

	// Prune deletes some old events. wait is the time to wait before the next call.
	Prune func(ctx context.Context) (pruned scanner.PruneResult, wait time.Duration, err error)
	// SaveReport saves the relay's report about itself, which `outbox-relay status` prints.
	SaveReport func(ctx context.Context, report event.Report) error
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

// Listener says when the outbox may have news.
type Listener interface {
	Notified() <-chan struct{}              // receives a value when a writer has committed, or somebody has made events due
	ConnectionChanged() <-chan struct{}     // receives a value when notifications begin or cease to arrive
	NotifyOthers(ctx context.Context) error // notifies the other relays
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
	Budget           *Budget       // lowers both limits if the process has many outboxes; otherwise nil
	Logger           *slog.Logger
	Metrics          *Metrics

	// RetryRequests receives a filter when the publisher asks for events that wait for a destination. It may be nil.
	RetryRequests <-chan event.WaitingFilter

	// Trace is called for each attempt whose outcome was written to the table, always by the same goroutine. It returns the id of the
	// attempt's trace, or "" if it has none. Trace may be nil.
	Trace func(event.Attempt) (traceID string)
}

// Relay moves events from the table to RabbitMQ. Run may be called once.
type Relay struct {
	opts     Options
	table    Table
	broker   Broker
	listener Listener

	window   *window
	outage   databaseOutage
	eventLog throttle.Summary
	stats    *stats.Stats
	finished finishedKeys // ordering keys whose next event may have to be made due

	gates     IdleGates
	wasActive atomic.Bool // whether a poll has shown activity since idleJob last ran

	scanInterval  atomic.Int64  // in nanoseconds
	mayResume     chan struct{} // receives a value when events may wait for a pause that has ended
	scanNow       chan struct{} // requests a full scan beside the dispatcher
	scanEnded     chan struct{} // receives a value when a full scan beside the dispatcher has ended
	pollNow       chan struct{} // makes the dispatcher poll at once, because an event is due earlier than expected
	reportNow     chan struct{} // makes the relay save a report at once
	mayHaveClaims chan struct{} // starts the takeover job
	sweepNow      chan struct{} // makes the relay search for held events that nobody has released

	wereRefused bool // whether retryRefused has logged refused events; if so, it also logs when there are none any more
}

// New returns a Relay without starting it. If listener is nil, only polling finds events.
func New(opts Options, table Table, broker Broker, listener Listener) *Relay {
	if listener == nil {
		listener = noListener{}
	}
	r := &Relay{
		opts: opts, table: table, broker: broker, listener: listener,
		window: newWindow(opts.MaxInFlight, opts.MaxInFlightBytes), mayHaveClaims: make(chan struct{}, 1), sweepNow: make(chan struct{}, 1),
		outage: databaseOutage{log: opts.Logger}, eventLog: throttle.Summary{Logger: opts.Logger}, stats: stats.New(),
		scanNow: make(chan struct{}, 1), scanEnded: make(chan struct{}, 1),
		mayResume: make(chan struct{}, 1), pollNow: make(chan struct{}, 1), reportNow: make(chan struct{}, 1), finished: newFinishedKeys(),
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
// events are sent again after a takeover.
func (r *Relay) Run(ctx context.Context) (unmarked int) {
	// The last quarter of the grace is reserved for writing outcomes to the table. Events without a confirm at that time become PENDING
	// again.
	confirmCtx, cancel := withGrace(ctx, r.opts.Grace*3/4)
	defer cancel()
	markCtx, cancel := withGrace(ctx, r.opts.Grace)
	defer cancel()

	if r.opts.Budget != nil {
		leave := r.window.join(r.opts.Budget)
		defer leave()
	}
	dispatcher := newDispatcher(r)
	inFlightCtx, allMarked := context.WithCancel(markCtx)
	var goroutines sync.WaitGroup
	goroutines.Go(func() { periodic.Run(ctx, r.jobs()...) })
	goroutines.Go(func() { periodic.Run(inFlightCtx, r.leaseJobs()...) })
	goroutines.Go(func() { r.retryWaiting(inFlightCtx) })
	goroutines.Go(func() { r.releaseHeld(inFlightCtx) })
	goroutines.Go(func() { dispatcher.dispatch(ctx, confirmCtx) })
	unmarked = r.mark(markCtx, dispatcher.confirmed) // until dispatch closes this channel
	allMarked()
	goroutines.Wait()
	r.releaseForOthers(markCtx)
	r.eventLog.FlushAll()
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
func (noListener) ConnectionChanged() <-chan struct{} { return nil }
func (noListener) NotifyOthers(context.Context) error { return nil }
func (noListener) RoundTrip() (time.Duration, bool)   { return 0, false }

// signal sends a value to a channel of capacity 1, unless it already contains one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
