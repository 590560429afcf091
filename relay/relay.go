// Package relay runs the relay in a Go program, such as a service or its tests. The relay publishes the events of the outbox table in
// PostgreSQL to RabbitMQ, each at least once. The command `outbox-relay run` uses this package, so both have the same guarantees.
//
// Create the outbox first, with `outbox-relay migrate` or [sql.Migrate]. Then call [New] and [Relay.Run]. Of several relays on one outbox,
// one works and the others stand by. The package handles no signals, serves no HTTP, and has no global state.
//
// One relay can also serve many outboxes, with a pattern in [Config.Schema] or a list in [Config.Outboxes]. Then its log lines and metrics
// have the key "outbox".
package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/dispatcher"
	"github.com/outbox-relay/outbox-relay/internal/connection"
)

// maxBytesInFlight is the maximum size of the payloads and headers of the events in flight, for all outboxes together.
const maxBytesInFlight = 64 << 20

// Relay moves events from outboxes to RabbitMQ. Use New to create one. Any goroutine may call the methods.
type Relay struct {
	config    Config // with the defaults; does not change after New
	databases []*database
	hasRun    atomic.Bool

	histograms *dispatcher.Histograms
	budget     *dispatcher.Budget
	starts     pacer // of outboxes
	gaugeReads pacer

	mu              sync.Mutex
	scanInterval    time.Duration
	intervalChanged chan struct{}      // closed and replaced when scanInterval changes
	members         map[string]*member // by name; empty unless Run is running
	wasReady        bool               // whether Health has ever reported that the relay is ready
}

// New returns a relay with a copy of config. It opens no connection and starts no goroutine. The error names each field with a wrong value.
func New(config Config) (*Relay, error) {
	config.Instance = cmp.Or(config.Instance, connection.InstanceName(true)) // first, so that all entries have the same
	entries, err := config.entries()
	if err != nil {
		return nil, fmt.Errorf("relay.Config: %w", err)
	}
	config.setDefaults()
	return &Relay{
		config: config, databases: groupByDatabase(entries), scanInterval: config.ScanInterval, intervalChanged: make(chan struct{}),
		members: map[string]*member{}, budget: dispatcher.NewBudget(maxBytesInFlight),
	}, nil
}

// Run relays events until ctx is done. Then it finishes the events in flight, for at most [Config.Grace], closes its connections, and
// returns nil. While PostgreSQL or RabbitMQ is down, also at the start, Run logs this and waits.
//
// Run returns a *[sql.SchemaError] if the outbox is missing or has the wrong version, or about ten seconds after a migration has made it
// too new for this build. With many outboxes it reports such an outbox within about a minute, and goes on.
// It returns another error if the metrics can't be registered, or if Run was called before.
func (r *Relay) Run(ctx context.Context) error {
	if r.hasRun.Swap(true) {
		return errors.New("a relay can run only once: create another one with relay.New")
	}
	metrics := prometheus.NewRegistry()
	r.histograms = dispatcher.NewHistograms(metrics)
	unregister, err := r.config.register(metrics)
	if err != nil {
		return err
	}
	defer unregister()
	if !r.config.hasManyOutboxes() {
		d := r.databases[0]
		return d.withConnections(ctx, func() error {
			m, remove := r.addMember(d, d.entries[0], d.entries[0].Schema)
			defer remove()
			return r.runOutbox(ctx, m)
		})
	}
	if r.config.OnStart != nil {
		r.config.OnStart()
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, d := range r.databases {
		group.Go(func() error { return d.withConnections(ctx, func() error { r.serveDatabase(ctx, d); return nil }) })
	}
	return group.Wait()
}

// register registers metrics with c.Registerer, if there is one.
func (c *Config) register(metrics prometheus.Collector) (unregister func(), err error) {
	if c.Registerer == nil {
		return func() {}, nil
	}
	if err := c.Registerer.Register(metrics); err != nil {
		return func() {}, fmt.Errorf("relay.Config: Registerer (if relays share it, use prometheus.WrapRegistererWith): %w", err)
	}
	return func() { c.Registerer.Unregister(metrics) }, nil
}

// SetScanInterval changes [Config.ScanInterval], also while the relay runs. An interval below 10 ms counts as 10 ms. Entries of
// [Config.Outboxes] with an interval of their own keep it.
func (r *Relay) SetScanInterval(interval time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scanInterval = max(interval, minScanInterval)
	close(r.intervalChanged)
	r.intervalChanged = make(chan struct{})
	for _, m := range r.members {
		r.applyScanInterval(m)
	}
}

// scanIntervalOf returns the current scan interval of an entry. The caller holds r.mu.
func (r *Relay) scanIntervalOf(e *entry) time.Duration {
	if e.hasScanInterval {
		return e.ScanInterval
	}
	return r.scanInterval
}

// applyScanInterval passes the current scan interval to a running outbox. The caller holds r.mu.
func (r *Relay) applyScanInterval(m *member) {
	if interval := r.scanIntervalOf(m.entry); m.outbox != nil && m.outbox.dispatcher.ScanInterval() != interval {
		m.outbox.dispatcher.SetScanInterval(interval)
	}
}
