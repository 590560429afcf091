// Package dispatcher moves the events of one outbox to RabbitMQ, and decides what becomes of each. It contains neither SQL nor AMQP.
//
// One relay owns an outbox, and the others stand by (standby.go; docs/ownership.md explains the protocol). The time for which a relay is the
// owner is a term. During a term one goroutine runs the loop (term.go), and only it uses the term's state. The loop sends events (send.go),
// marks them with their outcomes (mark.go), and claims more (claim.go). It keeps the order of each key (keys.go), holds back event types that
// are paused or that RabbitMQ rejects (gates.go), and retries events that were locked (skipped.go).
//
// Beside the loop, one goroutine writes the heartbeat (heartbeat.go), one scans (scan.go) and logs the events that are stuck (stuck.go), and
// one prunes (prune.go). Each batch has a goroutine, too, which sends it and waits for its confirms.
//
// If anything unexpected happens, the term ends. The next one begins with empty memory, and claims the unfinished events again.
package dispatcher

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stats"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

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

// Table is the outbox in PostgreSQL. [scanner.Scanner] implements it, and describes the methods.
type Table interface {
	ReadOwner(ctx context.Context) (scanner.Owner, error)
	TakeOver(ctx context.Context, previous scanner.Owner, term scanner.Term, validFor time.Duration) (ok bool, err error)
	IsConnected(ctx context.Context, instance string) (bool, error)
	Heartbeat(ctx context.Context, term scanner.Term, validFor time.Duration) error
	Resign(ctx context.Context, term scanner.Term) (ok bool, err error)

	Claim(ctx context.Context, f *scanner.Frontier, r *scanner.Request) (scanner.Claim, error)
	Mark(ctx context.Context, term scanner.Term, marks []*scanner.Mark) (unmarked map[uuid.UUID]error, err error)

	Scan(ctx context.Context, args *scanner.CommonArgs) (*scanner.ScanResult, error)
	FindParked(ctx context.Context, cause scanner.WaitsFor, after string) (groups []scanner.Parked, more bool, err error)
	CountDead(ctx context.Context) (*scanner.DeadEvents, error)
	CountHeld(ctx context.Context) (*scanner.HeldKeys, error)
	ScanDuration() time.Duration

	Prune(ctx context.Context) (result scanner.PruneResult, wait time.Duration, err error)
	CountBacklog(ctx context.Context) (int, error)
	SaveReport(ctx context.Context, report event.Report) ([]scanner.OtherRelay, error)
}

// Listener says when the outbox may have news.
type Listener interface {
	Notified() <-chan struct{}              // receives a value when a writer has committed
	Requested() <-chan struct{}             // receives a value when an operator has changed something
	RelayNotified() <-chan struct{}         // receives a value when another relay has called NotifyOthers
	ConnectionChanged() <-chan struct{}     // receives a value when notifications begin or cease to arrive
	NotifyOthers(ctx context.Context) error // notifies the other relays
	// RoundTrip returns how long the relay's last test notification to itself took, or 0 if none has arrived yet. connected reports whether
	// notifications arrive now.
	RoundTrip() (roundTrip time.Duration, connected bool)
}

// Options configure a Dispatcher. All but IntervalStart, Trace, AddToReport and CompareRouting are required.
type Options struct {
	ScanInterval time.Duration // time between two scans
	BatchSize    int           // maximum number of events in one claim
	Policy       Policy
	Grace        time.Duration // maximum time from the end of Run's context until Run gives up its statements
	Budget       *Budget
	Logger       *slog.Logger
	Metrics      *Metrics

	// IntervalStart is a time, past or future, at which a scan interval begins. The default is the call of New. Outboxes
	// with different values do not scan or write idle heartbeats at the same moment, even if their terms begin together.
	IntervalStart time.Time

	// CheckSetup is called at the start of each term, and when the scan has found events without a notification. It must not block.
	CheckSetup func()
	// Suggest adds the flags that choose this outbox to a command line such as "outbox-relay status", for the log.
	Suggest func(command string) string
	// Trace is called for each attempt whose outcome was written to the table, always by the same goroutine. It returns the id of the
	// attempt's trace, or "" if it has none.
	Trace func(event.Attempt) (traceID string)
	// AddToReport adds the facts that the dispatcher does not know to the relay's report. It must not block.
	AddToReport func(*event.Report)
	// CompareRouting describes how the settings of two relays differ, or returns "". Set it together with AddToReport.
	CompareRouting func(a, b *event.Routing) (differences string, changesDestination bool)
}

// Dispatcher moves the events of one outbox. Run may be called once. Any goroutine may call the other methods.
type Dispatcher struct {
	opts     Options
	table    Table
	broker   Broker
	listener Listener

	outage   outage
	eventLog throttle.Summary
	stuckLog stuckLog
	stats    *stats.Stats
	// failedScans is the number of scans in a row that have failed, and so ended their terms. Only the goroutine of Run uses it.
	failedScans int
	// believesItOwns is true from a takeover until the relay gives up the outbox, or logs that it has lost it. So it stays true between two
	// terms if the first has ended with an error. Only the goroutine of Run uses it.
	believesItOwns bool
	unconfirmed    unconfirmed // only the goroutine of Run uses it

	scanInterval    atomic.Int64  // in nanoseconds
	intervalChanged chan struct{} // wakes the loop or the standby
	reportNow       chan struct{}

	hasHeardRelay  atomic.Bool       // whether another relay has sent a notification since saveReports last looked
	reportForRelay throttle.Throttle // limits the reports that such notifications cause at once
}

// New returns a Dispatcher without starting it. If listener is nil, only polling finds events.
func New(opts Options, table Table, broker Broker, listener Listener) *Dispatcher {
	if listener == nil {
		listener = noListener{}
	}
	if opts.IntervalStart.IsZero() {
		opts.IntervalStart = time.Now()
	}
	d := &Dispatcher{
		opts:            opts,
		table:           table,
		broker:          broker,
		listener:        listener,
		outage:          outage{log: opts.Logger},
		eventLog:        throttle.Summary{Logger: opts.Logger},
		stats:           stats.New(),
		intervalChanged: make(chan struct{}, 1),
		reportNow:       make(chan struct{}, 1),
	}
	d.scanInterval.Store(int64(opts.ScanInterval))
	return d
}

// ScanInterval returns the current scan interval.
func (d *Dispatcher) ScanInterval() time.Duration { return time.Duration(d.scanInterval.Load()) }

// restOfInterval returns the time from at until the next scan interval begins. It is positive.
func (d *Dispatcher) restOfInterval(at time.Time) time.Duration {
	interval := d.ScanInterval()
	rest := d.opts.IntervalStart.Sub(at) % interval
	if rest <= 0 {
		rest += interval
	}
	return rest
}

// firstWait returns the time until the first report or pruning, so that these are staggered when the relay starts.
func (d *Dispatcher) firstWait() time.Duration {
	return time.Second + max(time.Until(d.opts.IntervalStart), 0)
}

// SetScanInterval changes the scan interval while the relay runs.
func (d *Dispatcher) SetScanInterval(interval time.Duration) {
	d.scanInterval.Store(int64(interval))
	chans.Signal(d.intervalChanged)
	chans.Signal(d.reportNow)
}

// ReportNow makes the relay save its report at once if that has changed.
func (d *Dispatcher) ReportNow() { chans.Signal(d.reportNow) }

// DatabaseError returns the last error of the database while the relay waits for it to recover, and nil while the database works.
func (d *Dispatcher) DatabaseError() error { return d.outage.err() }

// Run stands by or moves events until ctx is done. Then it claims no more events, waits for the outstanding confirms, makes unconfirmed
// events PENDING again, gives up the outbox, and returns. Options.Grace limits that. It returns the number of events whose outcome could not be
// written in time. The next owner sends these again.
func (d *Dispatcher) Run(ctx context.Context) (unmarked int) {
	graceCtx, cancel := withGrace(ctx, d.opts.Grace)
	defer cancel()
	var background sync.WaitGroup
	background.Go(func() { d.saveReports(ctx) })
	defer d.eventLog.FlushAll()

	reason := ReasonStart
	for id := scanner.FirstTerm(); ; id++ {
		replaced, isOwner := d.standBy(ctx, id, reason == ReasonStart)
		if !isOwner {
			break
		}
		if replaced != nil {
			background.Go(func() { d.logReplacement(ctx, replaced.Instance) })
			reason = ReasonStart
		}
		var err error
		d.opts.Metrics.Owner.Set(1)
		unmarked, err = d.runTerm(ctx, graceCtx, id, reason)
		d.opts.Metrics.Owner.Set(0)
		reason = ReasonReconnect
		switch {
		case ctx.Err() != nil || errors.Is(err, errNoBroker):
			d.resign(graceCtx, id)
		case errors.Is(err, scanner.ErrTermOver):
			d.logLoss(ctx)
		case errors.Is(err, scanner.ErrWentBack):
			d.opts.Logger.Info("searching the outbox from its start again", "error", err)
			reason = ReasonStart
		case errors.Is(err, errReplaced):
			d.eventLog.CountEvents(slog.LevelInfo, "an event was inserted again or redelivered while it was being sent: others in flight may arrive twice",
				throttle.Cause{}, 1, "error", err)
			reason = ReasonStart
		default:
			d.outage.wait(ctx, err)
		}
	}
	background.Wait()
	d.saveLastReport(graceCtx)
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
func (noListener) Requested() <-chan struct{}         { return nil }
func (noListener) ConnectionChanged() <-chan struct{} { return nil }
func (noListener) RelayNotified() <-chan struct{}     { return nil }
func (noListener) NotifyOthers(context.Context) error { return errors.New("the relay has --wake=none") }
func (noListener) RoundTrip() (time.Duration, bool)   { return 0, false }
