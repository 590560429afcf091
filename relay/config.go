package relay

import (
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Config contains the settings for an outbox, or for all outboxes that match a pattern. Get it from [NewConfig], and change its fields.
//
// The tags define the flags of `outbox-relay run`. Errors and log lines name a setting by its flag, such as scan-interval.
type Config struct {
	// Name is required if a relay has several Configs (see [OutboxName]). Consumers may store it, so it should not change.
	Name string `kong:"-"`
	// Database says how to connect to PostgreSQL. The relay copies it and opens connections of its own, because it changes their settings.
	// Configs with the same pointer share these connections. The relay calls BeforeConnect, ConnConfig.DialFunc and ConnConfig.AfterConnect,
	// but neither the pool's other hooks nor the tracer. So a statement such as SET ROLE belongs in ConnConfig.AfterConnect.
	Database *pgxpool.Config `kong:"-"`
	// Listen says how to connect directly to PostgreSQL, for LISTEN. Set it if Database leads to a pooler in transaction mode.
	Listen *pgxpool.Config `kong:"-"`
	// Schema contains the outbox's tables. With a pattern such as "tenant_*", the relay serves each schema that matches, and looks for new
	// ones at each scan interval. If several Configs of a database match a schema, one without a pattern serves it, or else the first.
	Schema string `kong:"-"`
	// ReadAMQPURLs returns the URLs of the RabbitMQ nodes. Any goroutine may call it before an attempt to connect, so a password can change.
	ReadAMQPURLs func() ([]string, error) `kong:"-"`

	AMQPCAFile       string   `name:"amqp-ca-file" env:"OUTBOX_AMQP_CA_FILE" placeholder:"FILE" group:"RabbitMQ:" help:"PEM file with the certificate authorities to trust for amqps. If empty, the system's are used."`
	AMQPCertFile     string   `name:"amqp-cert-file" env:"OUTBOX_AMQP_CERT_FILE" placeholder:"FILE" group:"RabbitMQ:" help:"PEM file with the client certificate for amqps."`
	AMQPKeyFile      string   `name:"amqp-key-file" env:"OUTBOX_AMQP_KEY_FILE" placeholder:"FILE" group:"RabbitMQ:" help:"PEM file with the private key of the client certificate."`
	Exchange         string   `name:"exchange" env:"OUTBOX_EXCHANGE" default:"outbox" placeholder:"NAME" group:"RabbitMQ:" help:"Exchange to which the relay publishes events, unless an event names another one."`
	ExchangeType     string   `name:"exchange-type" env:"OUTBOX_EXCHANGE_TYPE" default:"topic" placeholder:"TYPE" group:"RabbitMQ:" help:"Type of the exchange: direct, topic, fanout, headers, or x-... of a plugin. The relay creates the exchange if it is missing, unless the type is empty."`
	RoutingKey       string   `name:"routing-key" env:"OUTBOX_ROUTING_KEY" default:"{{.EventType}}" placeholder:"TEMPLATE" group:"RabbitMQ:" help:"Go template for the routing key, unless an event has its own. An event has the fields EventType, AggregateType, AggregateID, ID, Sequence and Outbox."`
	Unroutable       string   `name:"unroutable" env:"OUTBOX_UNROUTABLE" default:"retry" placeholder:"POLICY" group:"RabbitMQ:" help:"What to do with an event if no queue is bound for it: retry, dead (do not retry), or accept (mark it as PUBLISHED). The column mandatory of an event takes precedence."`
	DelayedExchanges []string `name:"delayed-exchanges" env:"OUTBOX_DELAYED_EXCHANGES" type:"names" placeholder:"NAME,..." group:"RabbitMQ:" help:"Exchanges of the type x-delayed-message, separated by commas. An event with the header x-delay is PUBLISHED although such an exchange returns it."`

	Wake           string        `name:"wake" env:"OUTBOX_WAKE" default:"notify" placeholder:"HOW" help:"How the relay learns of new events. notify: PostgreSQL notifies it; none: only regular scans of the table find them."`
	ScanInterval   time.Duration `name:"scan-interval" env:"OUTBOX_SCAN_INTERVAL" default:"5s" placeholder:"DURATION" help:"Time between two scans of the table, which find events whose notification was lost."`
	BatchSize      int           `name:"batch-size" env:"OUTBOX_BATCH_SIZE" default:"500" placeholder:"EVENTS" help:"Maximum number of events that the relay takes from the table at once, 1 to 10000."`
	MaxEventBytes  int           `name:"max-event-bytes" env:"OUTBOX_MAX_EVENT_BYTES" default:"16777216" placeholder:"BYTES" help:"Maximum size of the payload, headers and properties of an event. A larger event becomes DEAD without being read. If you raise it, give the relay more memory."`
	Lease          time.Duration `name:"lease" env:"OUTBOX_LEASE" default:"1m" placeholder:"DURATION" help:"Time after which the claim of an event expires, so that it can be claimed again. A takeover by another relay does not wait for it."`
	MaxAttempts    int           `name:"max-attempts" env:"OUTBOX_MAX_ATTEMPTS" default:"20" placeholder:"N" help:"Number of failed attempts after which an event is DEAD, so that the relay does not try it again."`
	AfterDead      string        `name:"after-dead" env:"OUTBOX_AFTER_DEAD" default:"wait" placeholder:"HOW" help:"What happens to later events with the same ordering key when an event is DEAD. wait: they wait until somebody redelivers or discards it; continue: they are sent."`
	BackoffBase    time.Duration `name:"backoff-base" env:"OUTBOX_BACKOFF_BASE" default:"1s" placeholder:"DURATION" help:"Wait before the first retry, with jitter. The wait doubles with each further attempt, at most ten times."`
	BackoffMax     time.Duration `name:"backoff-max" env:"OUTBOX_BACKOFF_MAX" default:"17m" placeholder:"DURATION" help:"Longest wait between two attempts."`
	ConfirmTimeout time.Duration `name:"confirm-timeout" env:"OUTBOX_CONFIRM_TIMEOUT" default:"30s" placeholder:"DURATION" help:"How long to wait for RabbitMQ to confirm an event."`
	Retention      time.Duration `name:"retention" env:"OUTBOX_RETENTION" default:"72h" placeholder:"DURATION" help:"How long to keep PUBLISHED events; 0 deletes them within seconds."`
	Grace          time.Duration `name:"grace" env:"OUTBOX_GRACE" default:"20s" placeholder:"DURATION" help:"Maximum time that the relay still runs after SIGTERM, to wait for outstanding confirms and to mark their events."`
}

// NewConfig returns the default settings for the outbox in the schema "outbox". Get database from [pgxpool.ParseConfig], or from the method
// Config of your pool. amqpURLs are the URLs of the RabbitMQ nodes, which are tried in turn.
func NewConfig(database *pgxpool.Config, amqpURLs ...string) Config {
	var c Config
	for field, value := range reflect.ValueOf(&c).Elem().Fields() {
		text := field.Tag.Get("default")
		switch target := value.Addr().Interface().(type) {
		case *string:
			*target = text
		case *int:
			*target, _ = strconv.Atoi(text)
		case *time.Duration:
			*target, _ = time.ParseDuration(text)
		}
	}
	c.Database, c.Schema, c.ReadAMQPURLs = database, "outbox", func() ([]string, error) { return amqpURLs, nil }
	return c
}

// OutboxName returns the name of the outbox in a schema, for messages, log lines and metrics. configName and configSchema are the fields of
// its [Config]. If that has no name, the outbox is named like the schema. A Config "eu" with a pattern gives names like "eu.tenant_7".
func OutboxName(configName, configSchema, schema string) string {
	switch {
	case configName == "":
		return schema
	case sql.IsPattern(configSchema):
		return configName + "." + schema
	}
	return configName
}

// Problem describes a setting with a wrong value.
type Problem struct {
	Index   int    // of the Config
	Setting string // the name of its flag, such as scan-interval
	Value   any    // may contain a password
	Reason  string // such as "must be at least 10ms"
}

// minScanInterval is the lowest value of Config.ScanInterval.
const minScanInterval = 10 * time.Millisecond

var validName = regexp.MustCompile(`^[\w-]{1,63}$`)

// Check returns the problems for which [New] would reject configs. It reads the files that they name, but opens no connection.
func Check(configs ...Config) []Problem {
	var k checker
	for i := range configs {
		c := &configs[i]
		k.index = i
		k.require(validName.MatchString(c.Name) || c.Name == "" && len(configs) == 1, "name", c.Name,
			"must consist of 1 to 63 letters, digits, _ and -")
		k.require(c.Database != nil && c.Database.ConnConfig != nil, "database-url", "", "must come from pgxpool.ParseConfig")
		k.require(c.Listen == nil || c.Listen.ConnConfig != nil, "listen-url", "", "must come from pgxpool.ParseConfig")
		k.requireNoError(sql.CheckSchemaName(c.Schema), "schema", c.Schema)
		for _, earlier := range configs[:i] {
			k.require(earlier.Name != c.Name, "name", c.Name, "an earlier outbox has the same name")
			if c.Database != nil && earlier.Database == c.Database {
				k.require(earlier.Schema != c.Schema, "name", c.Name, "outbox %q has the same database and schema", earlier.Name)
				k.require(earlier.Listen == c.Listen && earlier.Wake == c.Wake, "name", c.Name,
					"listen-url and wake must be the same as for outbox %q, because outboxes of one database share their connections", earlier.Name)
			}
		}
		k.checkBroker(c)
		k.checkDispatcher(c)
		k.require(i < len(configs)-1 || k.usesTLS || c.AMQPCAFile+c.AMQPCertFile+c.AMQPKeyFile == "", "amqp-url", "amqp://...",
			"has no amqps:// URL, so the files for TLS would not be used")
	}
	return k.problems
}

// checker collects problems.
type checker struct {
	index    int  // of the Config that is being checked
	usesTLS  bool // whether there was an amqps URL
	problems []Problem
}

func (k *checker) require(ok bool, setting string, value any, reason string, args ...any) {
	if !ok {
		k.problems = append(k.problems, Problem{k.index, setting, value, fmt.Sprintf(reason, args...)})
	}
}

func (k *checker) requireNoError(err error, setting string, value any) {
	k.require(err == nil, setting, value, "%v", err)
}

func (k *checker) checkBroker(c *Config) {
	var urls []string
	if c.ReadAMQPURLs != nil {
		var err error
		urls, err = c.ReadAMQPURLs()
		k.requireNoError(err, "amqp-url", "")
	}
	k.require(len(urls) > 0, "amqp-url", "", "must name at least one amqp:// or amqps:// URL")
	for _, url := range urls {
		uri, err := connection.ParseAMQPURL(url)
		k.requireNoError(err, "amqp-url", url)
		k.usesTLS = k.usesTLS || uri.Scheme == "amqps"
	}
	k.require(len(c.Exchange) <= 255, "exchange", c.Exchange, "must have at most 255 bytes (AMQP), not %d", len(c.Exchange))
	k.require(slices.Contains([]string{"", "direct", "topic", "fanout", "headers"}, c.ExchangeType) || strings.HasPrefix(c.ExchangeType, "x-"),
		"exchange-type", c.ExchangeType, "must be direct, topic, fanout, headers, x-... or empty (not declared)")
	k.require(c.Exchange != "" || c.ExchangeType == "", "exchange-type", c.ExchangeType,
		"must be empty when --exchange is: AMQP's default exchange can't be declared")
	k.requireNoError(publisher.CheckRoutingKey(c.RoutingKey), "routing-key", c.RoutingKey)
	k.require(!slices.Contains(c.DelayedExchanges, ""), "delayed-exchanges", c.DelayedExchanges, "must not contain an empty name")
	k.require(slices.Contains([]string{"retry", "dead", "accept"}, c.Unroutable), "unroutable", c.Unroutable, "must be retry, dead or accept")
	if len(k.problems) == 0 { // then only the files for TLS can be wrong
		_, err := publisher.New(c.PublisherOptions())
		k.requireNoError(err, "amqp-url", strings.Join(urls, ","))
	}
}

func (k *checker) checkDispatcher(c *Config) {
	atLeast := func(setting string, value, least time.Duration) {
		k.require(value >= least, setting, value, "must be at least %s", least)
	}
	upTo := func(setting string, value, most int) {
		k.require(value >= 1 && value <= most, setting, value, "must be 1 to %d", most)
	}
	k.require(c.Wake == "notify" || c.Wake == "none", "wake", c.Wake, "must be notify or none")
	k.require(c.AfterDead == "wait" || c.AfterDead == "continue", "after-dead", c.AfterDead, "must be wait or continue")
	atLeast("scan-interval", c.ScanInterval, minScanInterval)
	upTo("batch-size", c.BatchSize, 10_000)
	upTo("max-event-bytes", c.MaxEventBytes, 512<<20)
	upTo("max-attempts", c.MaxAttempts, math.MaxInt32) // the number of attempts is saved as an integer in SQL
	atLeast("lease", c.Lease, time.Millisecond)
	atLeast("confirm-timeout", c.ConfirmTimeout, time.Millisecond)
	atLeast("backoff-base", c.BackoffBase, time.Millisecond)
	atLeast("retention", c.Retention, 0)
	atLeast("grace", c.Grace, 0)
	k.require(c.BackoffMax >= c.BackoffBase, "backoff-max", c.BackoffMax, "must not be shorter than --backoff-base, which is %s", c.BackoffBase)
}

// PublisherOptions returns the settings for RabbitMQ, without Instance and Logger.
func (c *Config) PublisherOptions() publisher.Options {
	return publisher.Options{
		URLs: c.ReadAMQPURLs, CAFile: c.AMQPCAFile, CertFile: c.AMQPCertFile, KeyFile: c.AMQPKeyFile, ConfirmTimeout: c.ConfirmTimeout,
		Exchange: c.Exchange, ExchangeType: c.ExchangeType, RoutingKey: c.RoutingKey, DelayedExchanges: slices.Clone(c.DelayedExchanges),
	}
}
