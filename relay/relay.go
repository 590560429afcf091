// Package relay runs the relay in a Go program, such as a service or its tests. The relay publishes the events of the outbox table in
// PostgreSQL to RabbitMQ, each at least once. The command `outbox-relay run` uses this package, so both have the same guarantees.
//
// Create the outbox first, with `outbox-relay migrate` or [sql.Migrate]. Then call [NewConfig], [New] and [Relay.Run]. Of several relays on
// one outbox, one works and the others stand by. The package handles no signals, serves no HTTP, and has no global state.
//
// One relay can also serve many outboxes: with a pattern in [Config.Schema], or with several Configs that have names. Then its log lines and
// metrics have the key "outbox".
package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/dispatcher"
	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// maxBytesInFlight is the maximum size of the payloads and headers of the events in flight, for all outboxes together.
const maxBytesInFlight = 64 << 20

// probeInterval is the time between two tests whether RabbitMQ would accept events from a relay that sends none.
const probeInterval = 15 * time.Second

// Options connect a relay with the program that runs it. All fields are optional.
type Options struct {
	// Instance is the relay's name in `outbox-relay status` and in the timelines of events: up to 41 printable ASCII characters. No two
	// relays of an outbox may share it. The default consists of the host's name, the process id and random letters.
	Instance string
	// Logger receives the log. The default is [slog.Default]. It must not block: events would stop, but the heartbeats
	// would go on, so no other relay would take over.
	Logger *slog.Logger
	// Registerer has the relay's metrics while Run runs. Relays that share it need different labels: see [prometheus.WrapRegistererWith].
	Registerer prometheus.Registerer
	// OnStart is called once, after the first attempt to reach a database, even if that is down, unless this attempt makes Run return. Use
	// it to tell a service manager that the start has not failed.
	OnStart func()
	// Trace is called for each attempt to publish an event, after its outcome was saved, by one goroutine for each outbox. Like Logger,
	// it must not block. It must not change or keep the event either.
	// It returns the id of the attempt's trace, for exemplars in the metrics, or "".
	Trace func(event.Attempt) (traceID string)
	// AddProblems is called every few seconds, and may set Reload and Page, which `outbox-relay status` then shows. It must not block.
	AddProblems func(*event.Problems)
}

// Relay moves events from outboxes to RabbitMQ. Use New to create one. Any goroutine may call the methods.
type Relay struct {
	options Options
	// isSingle is true for one Config without a name or a pattern. Its outbox needs no label, and Run fails if it can't be served.
	isSingle   bool
	databases  []*database
	budget     *dispatcher.Budget
	histograms *dispatcher.Histograms
	hasRun     atomic.Bool
	wasReady   atomic.Bool // whether Health has ever reported that the relay is ready
	onStart    sync.Once

	mu       sync.Mutex
	outboxes map[string]*outbox // by name; empty unless Run is running
}

// entry contains a Config, and the connections that its outboxes share.
type entry struct {
	Config     // Relay.mu guards ScanInterval
	index      int
	db         *database
	publishers *publisher.Pool
}

// New returns a relay for the outboxes that configs describe. It opens no connection and starts no goroutine.
func New(options Options, configs ...Config) (*Relay, error) {
	options.Instance = cmp.Or(options.Instance, connection.InstanceName(true))
	options.Logger = cmp.Or(options.Logger, slog.Default())
	options.Registerer = cmp.Or[prometheus.Registerer](options.Registerer, prometheus.NewRegistry())
	if name := options.Instance; len(name) > connection.MaxInstanceLength || name != connection.PrintableASCII(name) {
		return nil, fmt.Errorf("relay.Options: Instance must be at most %d printable ASCII characters", connection.MaxInstanceLength)
	}
	var err error
	for _, p := range Check(configs...) {
		err = errors.Join(err, fmt.Errorf("relay.Config number %d: %s: %s", p.Index+1, p.Setting, p.Reason))
	}
	if err != nil || len(configs) == 0 {
		return nil, cmp.Or(err, errors.New("relay.New needs at least one Config"))
	}
	r := &Relay{options: options, budget: dispatcher.NewBudget(maxBytesInFlight), outboxes: map[string]*outbox{}}
	r.isSingle = configs[0].Name == "" && !sql.IsPattern(configs[0].Schema)
	for i := range configs {
		e := &entry{Config: configs[i], index: i}
		if e.publishers, err = r.newPublishers(e); err != nil {
			return nil, err
		}
		r.addToDatabase(e)
	}
	return r, nil
}

// newPublishers returns the connections to RabbitMQ for the outboxes of an entry.
func (r *Relay) newPublishers(e *entry) (*publisher.Pool, error) {
	base := e.PublisherOptions()
	base.ProbeInterval = probeInterval
	options := func(connectionName, outbox string) publisher.Options {
		o := base
		o.Instance = strings.TrimSpace("outbox-relay " + r.options.Instance + " " + connectionName)
		o.Logger = r.logger("outbox", outbox).With("component", "publisher")
		return o
	}
	shared := options(e.Name, OutboxName(e.Name, e.Schema, e.Schema))
	if !sql.IsPattern(e.Schema) { // its only outbox has the connection to itself
		return publisher.NewPool(shared, nil)
	}
	return publisher.NewPool(shared, func(outbox string) publisher.Options { return options(outbox, outbox) })
}

// locked calls f while it holds r.mu.
func (r *Relay) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// logger returns a logger that adds a key to each line, unless the relay has only a single outbox.
func (r *Relay) logger(key, value string) *slog.Logger {
	if r.isSingle {
		return r.options.Logger
	}
	return r.options.Logger.With(key, value)
}

// register registers the metrics of an outbox, or with an empty name those of the whole relay.
func (r *Relay) register(name string, metrics prometheus.Collector) (unregister func(), err error) {
	if name != "" && !r.isSingle {
		metrics = prometheus.WrapCollectorWith(prometheus.Labels{"outbox": name}, metrics)
	}
	if err := r.options.Registerer.Register(metrics); err != nil {
		return nil, fmt.Errorf("relay.Options: Registerer (if relays share it, use prometheus.WrapRegistererWith): %w", err)
	}
	return func() { r.options.Registerer.Unregister(metrics) }, nil
}

// Run relays events until ctx is done. Then it finishes the events in flight, for at most [Config.Grace], closes its connections, and
// returns nil. While PostgreSQL or RabbitMQ is down, also at the start, Run logs this and waits.
//
// Run returns a *[sql.SchemaError] if the outbox is missing or has the wrong version, or about ten seconds after a migration has made it
// too new for this build. With many outboxes it reports such an outbox, and goes on. It returns another error if the metrics can't be
// registered, or if Run was called before.
func (r *Relay) Run(ctx context.Context) error {
	if r.hasRun.Swap(true) {
		return errors.New("a relay can run only once: create another one with relay.New")
	}
	metrics := prometheus.NewRegistry() // one collector for all metrics, so that either all or none are registered
	metrics.MustRegister(newGauges(r))
	r.histograms = dispatcher.NewHistograms(metrics)
	unregister, err := r.register("", metrics)
	if err != nil {
		return err
	}
	defer unregister()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	databases, ctx := errgroup.WithContext(ctx) // ctx ends with Wait at the latest
	watcher.Go(func() { r.watchProblems(ctx) })
	for _, d := range r.databases {
		databases.Go(func() error { return r.serveDatabase(ctx, d) })
	}
	return databases.Wait()
}

// SetScanInterval changes the scan interval of the Config with the given name, also while the relay runs. The minimum is 10 ms.
func (r *Relay) SetScanInterval(name string, interval time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.databases {
		for _, e := range d.entries {
			if e.Name == name {
				e.ScanInterval = max(interval, minScanInterval)
			}
		}
	}
	for _, o := range r.outboxes {
		if o.entry.Name == name {
			chans.Signal(o.intervalChanged)
			if o.dispatcher != nil {
				o.dispatcher.SetScanInterval(o.entry.ScanInterval)
			}
		}
	}
}
