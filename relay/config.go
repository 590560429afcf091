package relay

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// None is the value of [Config.Retention] or [Config.Grace] that means no time at all, because 0 means the default.
const None time.Duration = -1

// UnroutablePolicy says what happens to an event if no queue is bound for it.
type UnroutablePolicy string

// The values of [Config.Unroutable].
const (
	UnroutableRetry  UnroutablePolicy = "retry"  // the event becomes FAILED, and is tried again
	UnroutableDead   UnroutablePolicy = "dead"   // the event becomes DEAD at once
	UnroutableAccept UnroutablePolicy = "accept" // the event becomes PUBLISHED, although no queue has it
)

// Config contains the settings of a relay. Database is required, and either AMQPURLs or ReadAMQPURLs. For all other fields the zero value
// means the default, which is that of `outbox-relay run`. Log lines name a setting by its flag, such as --scan-interval for ScanInterval.
type Config struct {
	// Database says how to connect to PostgreSQL. Get it from [pgxpool.ParseConfig], or from the method Config of your pool. The relay copies
	// it and opens connections of its own, because it changes their settings, such as synchronous_commit.
	//
	// The relay calls BeforeConnect, ConnConfig.DialFunc and ConnConfig.AfterConnect. It ignores the pool's other hooks, its minimum size and
	// the tracer. So a statement that each connection needs, such as SET ROLE, belongs in ConnConfig.AfterConnect.
	Database *pgxpool.Config
	// Listen says how to connect directly to PostgreSQL, for LISTEN. Set it if Database leads to a pooler in transaction mode.
	Listen *pgxpool.Config
	// Schema contains the outbox's tables. The default is "outbox". With a pattern such as "tenant_*", the relay serves each schema that
	// matches, and looks for new ones at each scan interval.
	Schema string
	// Outboxes, if set, lists the outboxes to serve. The other fields are then their defaults.
	Outboxes []Outbox

	// AMQPURLs are the URLs of the RabbitMQ nodes, which are tried in turn.
	AMQPURLs []string
	// ReadAMQPURLs replaces AMQPURLs if a password can change. New calls it, and later any goroutine before each attempt to connect.
	ReadAMQPURLs func() ([]string, error)
	// PEM files for amqps URLs: the authorities to trust (by default the system's), the client's certificate, and its private key.
	AMQPCAFile, AMQPCertFile, AMQPKeyFile string

	Exchange            string // for events that name no exchange; default "outbox"
	ExchangeType        string // direct, topic, fanout, headers, or x-... of a plugin; default topic
	SkipExchangeDeclare bool   // do not create Exchange, which then has to exist
	UseDefaultExchange  bool   // publish to AMQP's exchange "" instead of Exchange, so that the routing key names a queue
	// RoutingKey is the Go template of the routing key for events that have none. It can use EventType, AggregateType, AggregateID, ID,
	// Sequence and Outbox. The default is "{{.EventType}}".
	RoutingKey string
	// DelayedExchanges names the exchanges of the type x-delayed-message. An event with the header x-delay is PUBLISHED although one of them
	// returns it.
	DelayedExchanges []string

	Unroutable        UnroutablePolicy // default UnroutableRetry
	PollOnly          bool             // do without notifications, so that only scans find events (--wake=none)
	ContinueAfterDead bool             // publish events although an earlier one with the same ordering key is DEAD
	ScanInterval      time.Duration    // time between scans for events whose notification was lost; at least 10 ms, default 5 s
	BatchSize         int              // maximum number of events in one claim; at most 10,000, default 500
	MaxEventBytes     int              // a larger event (payload, headers, properties) becomes DEAD without being read; at most 512 MiB, default 16 MiB
	Lease             time.Duration    // time after which a claim has expired; above ConfirmTimeout, default 1 min
	MaxAttempts       int              // number of failed attempts after which an event is DEAD; default 20
	BackoffBase       time.Duration    // wait before the first retry, which doubles with each attempt; default 1 s
	BackoffMax        time.Duration    // longest wait between two attempts; default 17 min
	ConfirmTimeout    time.Duration    // how long to wait for RabbitMQ's confirm; default 30 s
	Retention         time.Duration    // how long to keep PUBLISHED events, or None; default 72 h
	Grace             time.Duration    // how long Run may finish events in flight after its context is done, or None; default 20 s

	// Instance is the relay's name in `outbox-relay status` and in the timelines of events: up to 41 printable ASCII characters. No two
	// relays of an outbox may share it. The default consists of the host's name, the process id and random letters.
	Instance string
	// Logger receives the log. The default is [slog.Default].
	Logger *slog.Logger
	// Registerer has the relay's metrics while Run runs. If it is nil, they are registered nowhere. Relays that share a registry need
	// different labels: see [prometheus.WrapRegistererWith].
	Registerer prometheus.Registerer

	// OnStart, if set, is called once by the goroutine of Run, after the first attempt to reach the database, even if the database is down.
	// It is not called if this attempt makes Run return. Use it to tell a service manager that the start has not failed. With many
	// outboxes it is called at once.
	OnStart func()
	// Trace, if set, is called for each attempt to publish an event, after its outcome was saved, by one goroutine for each outbox. It must not
	// block, nor change or keep the event. It returns the id of the attempt's trace, for exemplars in the metrics, or "".
	Trace func(event.Attempt) (traceID string)
}

// minScanInterval is the lowest value of Config.ScanInterval.
const minScanInterval = 10 * time.Millisecond

// setDefaults replaces zero values by the defaults.
func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, "outbox")
	if !c.UseDefaultExchange {
		c.Exchange = cmp.Or(c.Exchange, "outbox")
	}
	if c.declaresExchange() {
		c.ExchangeType = cmp.Or(c.ExchangeType, "topic")
	}
	c.RoutingKey = cmp.Or(c.RoutingKey, "{{.EventType}}")
	c.Unroutable = cmp.Or(c.Unroutable, UnroutableRetry)
	c.ScanInterval = cmp.Or(c.ScanInterval, 5*time.Second)
	c.BatchSize = cmp.Or(c.BatchSize, 500)
	c.MaxEventBytes = cmp.Or(c.MaxEventBytes, 16<<20)
	c.Lease = cmp.Or(c.Lease, time.Minute)
	c.MaxAttempts = cmp.Or(c.MaxAttempts, 20)
	c.BackoffBase = cmp.Or(c.BackoffBase, time.Second)
	c.BackoffMax = cmp.Or(c.BackoffMax, 17*time.Minute)
	c.ConfirmTimeout = cmp.Or(c.ConfirmTimeout, 30*time.Second)
	c.Retention = cmp.Or(c.Retention, 72*time.Hour)
	c.Grace = cmp.Or(c.Grace, 20*time.Second)
	c.Instance = cmp.Or(c.Instance, connection.InstanceName(true))
	c.Logger = cmp.Or(c.Logger, slog.Default())
}

func (c *Config) declaresExchange() bool { return !c.UseDefaultExchange && !c.SkipExchangeDeclare }

// validate returns an error that names each field with a wrong value. Call setDefaults first.
func (c *Config) validate() error {
	var problems []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			problems = append(problems, fmt.Errorf(format, args...))
		}
	}
	require(c.Database != nil && c.Database.ConnConfig != nil, "Database is required, and must come from pgxpool.ParseConfig")
	require(c.Listen == nil || c.Listen.ConnConfig != nil, "Listen must come from pgxpool.ParseConfig")
	schemaErr := sql.CheckSchemaName(c.Schema)
	require(schemaErr == nil, "Schema is %q: %v", c.Schema, schemaErr)

	require((len(c.AMQPURLs) == 0) != (c.ReadAMQPURLs == nil), "AMQPURLs or ReadAMQPURLs is required, but not both")
	hasTLS := false
	for i, url := range c.AMQPURLs {
		uri, err := connection.ParseAMQPURL(url)
		require(err == nil, "AMQPURLs[%d]: %w", i, err)
		hasTLS = hasTLS || uri.Scheme == "amqps"
	}
	require(hasTLS || len(c.AMQPURLs) == 0 || c.AMQPCAFile+c.AMQPCertFile+c.AMQPKeyFile == "",
		"AMQPURLs has no amqps:// URL, so the files for TLS would not be used")
	require(len(c.Exchange) <= 255, "Exchange must have at most 255 bytes, not %d", len(c.Exchange))
	require(!c.UseDefaultExchange || c.Exchange == "", "Exchange must be empty with UseDefaultExchange")
	require(c.declaresExchange() || c.ExchangeType == "", "ExchangeType must be empty with UseDefaultExchange or SkipExchangeDeclare")
	require(slices.Contains([]string{"", "direct", "topic", "fanout", "headers"}, c.ExchangeType) || strings.HasPrefix(c.ExchangeType, "x-"),
		"ExchangeType is %q: must be direct, topic, fanout, headers, or x-... of a plugin", c.ExchangeType)
	err := publisher.CheckRoutingKey(c.RoutingKey)
	require(err == nil, "RoutingKey: %w", err)
	require(!slices.Contains(c.DelayedExchanges, ""), "DelayedExchanges must not contain an empty name")
	require(slices.Contains([]UnroutablePolicy{UnroutableRetry, UnroutableDead, UnroutableAccept}, c.Unroutable),
		"Unroutable is %q: must be retry, dead or accept", c.Unroutable)

	require(c.ScanInterval >= minScanInterval, "ScanInterval is %s: must be at least %s", c.ScanInterval, minScanInterval)
	require(c.BatchSize >= 1 && c.BatchSize <= 10_000, "BatchSize is %d: must be 1 to 10000", c.BatchSize)
	require(c.MaxEventBytes >= 1 && c.MaxEventBytes <= 512<<20, "MaxEventBytes is %d: must be 1 to %d", c.MaxEventBytes, 512<<20)
	require(c.Lease > c.ConfirmTimeout, "Lease is %s: must be longer than ConfirmTimeout, which is %s", c.Lease, c.ConfirmTimeout)
	require(c.MaxAttempts >= 1 && c.MaxAttempts <= math.MaxInt32, "MaxAttempts is %d: must be 1 to %d", c.MaxAttempts, math.MaxInt32)
	require(c.BackoffBase >= time.Millisecond, "BackoffBase is %s: must be at least 1ms", c.BackoffBase)
	require(c.BackoffMax >= c.BackoffBase, "BackoffMax is %s: must not be shorter than BackoffBase, which is %s", c.BackoffMax, c.BackoffBase)
	require(c.ConfirmTimeout >= time.Millisecond, "ConfirmTimeout is %s: must be at least 1ms", c.ConfirmTimeout)
	require(c.Retention >= None, "Retention is %s: must be positive or None", c.Retention)
	require(c.Grace >= None, "Grace is %s: must be positive or None", c.Grace)
	require(len(c.Instance) <= connection.MaxInstanceLength && c.Instance == connection.PrintableASCII(c.Instance),
		"Instance is %q: must be at most %d printable ASCII characters", c.Instance, connection.MaxInstanceLength)
	return errors.Join(problems...)
}

// readAMQPURLs returns the current URLs of RabbitMQ, at least one.
func (c *Config) readAMQPURLs() ([]string, error) {
	if c.ReadAMQPURLs == nil {
		return c.AMQPURLs, nil
	}
	urls, err := c.ReadAMQPURLs()
	if err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		return nil, errors.New("there is no URL")
	}
	for i, url := range urls {
		if _, err := connection.ParseAMQPURL(url); err != nil {
			return nil, fmt.Errorf("URL number %d: %w", i+1, err)
		}
	}
	return urls, nil
}

// componentLogger returns a logger that adds the name of a component to each line.
func (c *Config) componentLogger(name string) *slog.Logger { return c.Logger.With("component", name) }
