// Package relay runs the relay in a Go program, such as a service or its tests. The relay publishes the events of the outbox table in
// PostgreSQL to RabbitMQ, each at least once. The command `outbox-relay run` uses this package, so both have the same guarantees.
//
// Create the outbox first, with `outbox-relay migrate` or [sql.Migrate]. Then call [New] and [Relay.Run]. Several relays can run in one
// process, on the same outbox or on different ones. The package handles no signals, serves no HTTP, and has no global state.
package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// maxBatchesInFlight limits the number of events in flight, in batches. An event is in flight from its claim until its outcome is saved.
	// With four batches, the relay can claim one, publish one and save the outcomes of one at the same time, with one in reserve.
	maxBatchesInFlight = 4
	// maxBytesInFlight is the maximum size of the payloads and headers of the events in flight.
	maxBytesInFlight = 64 << 20
)

// Relay moves events from an outbox to RabbitMQ. Use New to create one. Any goroutine may call the methods.
type Relay struct {
	config    Config // with the defaults; does not change after New
	publisher *publisher.Publisher
	hasRun    atomic.Bool

	mu           sync.Mutex
	scanInterval time.Duration
	outbox       *outbox // nil unless Run is running
}

// New returns a relay with a copy of config. It opens no connection and starts no goroutine. The error names each field with a wrong value.
func New(config Config) (*Relay, error) {
	c := &config
	c.setDefaults()
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("relay.Config: %w", err)
	}
	c.AMQPURLs, c.DelayedExchanges = slices.Clone(c.AMQPURLs), slices.Clone(c.DelayedExchanges)
	applicationName := sql.ApplicationName(c.Schema, c.Instance)
	c.Database = connection.ForRelay(c.Database, applicationName)
	connection.KeepBetweenScans(c.Database, c.ScanInterval)
	if c.Listen != nil {
		c.Listen = connection.ForRelay(c.Listen, applicationName)
	}
	pub, err := publisher.New(publisher.Options{
		URLs: c.readAMQPURLs, CAFile: c.AMQPCAFile, CertFile: c.AMQPCertFile, KeyFile: c.AMQPKeyFile,
		Exchange: c.Exchange, ExchangeType: c.ExchangeType, RoutingKey: c.RoutingKey, DelayedExchanges: c.DelayedExchanges,
		ConfirmTimeout: c.ConfirmTimeout, MaxInFlight: maxBatchesInFlight * c.BatchSize, Instance: "outbox-relay " + c.Instance,
		Logger: c.componentLogger("publisher"),
	})
	if err != nil {
		return nil, fmt.Errorf("reading the AMQP URLs and their files for TLS: %w", err)
	}
	return &Relay{config: config, publisher: pub, scanInterval: c.ScanInterval}, nil
}

// Run relays events until ctx is done. Then it finishes the events in flight, for at most [Config.Grace], closes its connections, and
// returns nil. While PostgreSQL or RabbitMQ is down, also at the start, Run logs this and waits.
//
// Run returns a *[sql.SchemaError] if the outbox is missing or has the wrong version, or about ten seconds after a migration has made it
// too new for this build (some scans later if the relay is idle).
// It returns another error if the metrics can't be registered, or if Run was called before.
func (r *Relay) Run(ctx context.Context) error {
	if r.hasRun.Swap(true) {
		return errors.New("a relay can run only once: create another one with relay.New")
	}
	o, err := openOutbox(ctx, &r.config, r.publisher)
	if err != nil {
		return err
	}
	defer o.scanner.Close()
	if registerer := r.config.Registerer; registerer != nil {
		if err := registerer.Register(o.metrics); err != nil {
			return fmt.Errorf("relay.Config: Registerer (if relays share it, use prometheus.WrapRegistererWith): %w", err)
		}
		defer registerer.Unregister(o.metrics)
	}
	r.setOutbox(o)
	defer r.setOutbox(nil)
	return o.run(ctx)
}

func (r *Relay) setOutbox(o *outbox) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outbox = o
	if o != nil && r.scanInterval != r.config.ScanInterval {
		o.dispatcher.SetScanInterval(r.scanInterval)
	}
}

// SetScanInterval changes [Config.ScanInterval], also while the relay runs. An interval below 10 ms counts as 10 ms.
func (r *Relay) SetScanInterval(interval time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scanInterval = max(interval, minScanInterval)
	if r.outbox != nil {
		r.outbox.dispatcher.SetScanInterval(r.scanInterval)
	}
}
