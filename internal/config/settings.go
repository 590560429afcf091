// Package config defines the settings of outbox-relay. Each setting has a flag, an environment variable, a default, a help text and checks.
// It does not connect to any server.
//
// The value of a setting comes from the first of these places that has one: the command line, the environment, the YAML file that --config
// names, the default. The keys of the file are the names of the flags. An environment variable that is set but empty counts as a value.
//
// All problems with the settings are collected, and reported together in one [Error]. Messages of this package never contain a password.
//
// A command embeds the groups of settings that it needs: File, Log, Database, Broker and Relay, or Settings, which contains all of them. A
// [Loader] creates the parser that fills them.
package config

import (
	"time"
)

// Settings contains all settings. `outbox-relay run` uses all of them, other commands only some. They can share a config file nevertheless.
type Settings struct {
	File     `group:"General:"`
	Log      `group:"General:"`
	Database `group:"PostgreSQL:"`
	Broker   `group:"RabbitMQ:"`
	Relay    `group:"Relay:"`
}

// File contains the setting that names the config file.
type File struct {
	Config string `name:"config" env:"OUTBOX_CONFIG" placeholder:"FILE" help:"YAML file with settings; its keys are the names of the flags, as in \"scan-interval: 5s\"."`
}

// Log contains the settings of the log.
type Log struct {
	LogLevel  string `name:"log-level" env:"OUTBOX_LOG_LEVEL" default:"info" placeholder:"LEVEL,..." help:"Lowest level to log: debug, info, warn or error. A component can have its own level, as in info,listener=debug."`
	LogFormat string `name:"log-format" env:"OUTBOX_LOG_FORMAT" default:"auto" placeholder:"FORMAT" help:"text, json, or auto, which is text on a terminal and JSON elsewhere."`
}

// Database contains the settings of PostgreSQL.
type Database struct {
	DatabaseURL     string `name:"database-url" env:"DATABASE_URL" placeholder:"URL" help:"URL or keyword=value pairs of the PostgreSQL database with the outbox. If empty, libpq's environment variables are used, such as PGHOST."`
	DatabaseURLFile string `name:"database-url-file" env:"DATABASE_URL_FILE" placeholder:"FILE" help:"File that contains only the value for --database-url. It is read again for each new connection, so that a changed password needs no restart."`
	Schema          string `name:"schema" env:"OUTBOX_SCHEMA" default:"outbox" placeholder:"NAME" help:"Schema that contains the outbox's tables. A pattern such as 'tenant_*' means one outbox for each matching schema."`

	Outboxes []Entry `name:"outboxes" kong:"-"` // only the config file can set this list
	IsMatch  bool    `kong:"-"`                 // whether --outbox has chosen Schema from those that match a pattern
}

// Broker contains the settings of RabbitMQ, and the exchange and the routing key of events that have none of their own.
type Broker struct {
	AMQPURLs     []string `name:"amqp-url" env:"AMQP_URL" default:"amqp://guest:guest@localhost:5672/" type:"urls" placeholder:"URL,..." help:"URL of RabbitMQ, or several separated by commas, which are tried in turn."`
	AMQPURLFile  string   `name:"amqp-url-file" env:"AMQP_URL_FILE" placeholder:"FILE" help:"File that contains only the value for --amqp-url. It is read again for each new connection."`
	AMQPCAFile   string   `name:"amqp-ca-file" env:"OUTBOX_AMQP_CA_FILE" placeholder:"FILE" help:"PEM file with the certificate authorities to trust for amqps. If empty, the system's are used."`
	AMQPCertFile string   `name:"amqp-cert-file" env:"OUTBOX_AMQP_CERT_FILE" placeholder:"FILE" help:"PEM file with the client certificate for amqps."`
	AMQPKeyFile  string   `name:"amqp-key-file" env:"OUTBOX_AMQP_KEY_FILE" placeholder:"FILE" help:"PEM file with the private key of the client certificate."`
	Exchange     string   `name:"exchange" env:"OUTBOX_EXCHANGE" default:"outbox" placeholder:"NAME" help:"Exchange to which the relay publishes events, unless an event names another one."`
	ExchangeType string   `name:"exchange-type" env:"OUTBOX_EXCHANGE_TYPE" default:"topic" placeholder:"TYPE" help:"Type of the exchange: direct, topic, fanout, headers, or x-... of a plugin. The relay creates the exchange if it is missing, unless the type is empty."`
	RoutingKey   string   `name:"routing-key" env:"OUTBOX_ROUTING_KEY" default:"{{.EventType}}" placeholder:"TEMPLATE" help:"Go template for the routing key, unless an event has its own. An event has the fields EventType, AggregateType, AggregateID, ID, Sequence and Outbox."`
	Unroutable   string   `name:"unroutable" env:"OUTBOX_UNROUTABLE" default:"retry" placeholder:"POLICY" help:"What to do with an event if no queue is bound for it: retry, dead (do not retry), or accept (mark it as PUBLISHED). The column mandatory of an event takes precedence."`

	DelayedExchanges []string `name:"delayed-exchanges" env:"OUTBOX_DELAYED_EXCHANGES" type:"names" placeholder:"NAME,..." help:"Exchanges of the type x-delayed-message, separated by commas. An event with the header x-delay is PUBLISHED although such an exchange returns it."`
}

// Relay contains the settings of the relay itself.
type Relay struct {
	ListenURL       string        `name:"listen-url" env:"OUTBOX_LISTEN_URL" placeholder:"URL" group:"PostgreSQL:" help:"URL of a direct connection for LISTEN, needed if --database-url leads to a pooler in transaction mode. If empty, --database-url is used."`
	ListenURLFile   string        `name:"listen-url-file" env:"OUTBOX_LISTEN_URL_FILE" placeholder:"FILE" group:"PostgreSQL:" help:"File that contains only the value for --listen-url. It is read again for each new connection."`
	Wake            string        `name:"wake" env:"OUTBOX_WAKE" default:"notify" placeholder:"HOW" help:"How the relay learns of new events. notify: PostgreSQL notifies it; none: only regular scans of the table find them."`
	ScanInterval    time.Duration `name:"scan-interval" env:"OUTBOX_SCAN_INTERVAL" default:"5s" placeholder:"DURATION" help:"Time between two scans of the table, which find events whose notification was lost."`
	BatchSize       int           `name:"batch-size" env:"OUTBOX_BATCH_SIZE" default:"500" placeholder:"EVENTS" help:"Maximum number of events that the relay takes from the table at once, 1 to 10000."`
	MaxEventBytes   int           `name:"max-event-bytes" env:"OUTBOX_MAX_EVENT_BYTES" default:"16777216" placeholder:"BYTES" help:"Maximum size of the payload, headers and properties of an event. A larger event becomes DEAD without being read. If you raise it, give the relay more memory."`
	Lease           time.Duration `name:"lease" env:"OUTBOX_LEASE" default:"1m" placeholder:"DURATION" help:"Time after which the claim of an event expires, so that it can be claimed again. A takeover by another relay does not wait for it. Must be longer than --confirm-timeout."`
	MaxAttempts     int           `name:"max-attempts" env:"OUTBOX_MAX_ATTEMPTS" default:"20" placeholder:"N" help:"Number of failed attempts after which an event is DEAD, so that the relay does not try it again."`
	AfterDead       string        `name:"after-dead" env:"OUTBOX_AFTER_DEAD" default:"wait" placeholder:"HOW" help:"What happens to later events with the same ordering key when an event is DEAD. wait: they wait until somebody redelivers or discards it; continue: they are sent."`
	BackoffBase     time.Duration `name:"backoff-base" env:"OUTBOX_BACKOFF_BASE" default:"1s" placeholder:"DURATION" help:"Wait before the first retry, with jitter. The wait doubles with each further attempt, at most ten times."`
	BackoffMax      time.Duration `name:"backoff-max" env:"OUTBOX_BACKOFF_MAX" default:"17m" placeholder:"DURATION" help:"Longest wait between two attempts."`
	ConfirmTimeout  time.Duration `name:"confirm-timeout" env:"OUTBOX_CONFIRM_TIMEOUT" default:"30s" placeholder:"DURATION" help:"How long to wait for RabbitMQ to confirm an event."`
	Retention       time.Duration `name:"retention" env:"OUTBOX_RETENTION" default:"72h" placeholder:"DURATION" help:"How long to keep PUBLISHED events; 0 deletes them within seconds."`
	Grace           time.Duration `name:"grace" env:"OUTBOX_GRACE" default:"20s" placeholder:"DURATION" help:"Maximum time that the relay still runs after SIGTERM, to wait for outstanding confirms and to mark their events."`
	HTTPAddr        string        `name:"http-addr" env:"OUTBOX_HTTP_ADDR" default:"127.0.0.1:9180" placeholder:"HOST:PORT" help:"Address of the HTTP server for the operations page, the API, metrics and health checks. If empty, there is no HTTP server."`
	Pprof           bool          `name:"pprof" env:"OUTBOX_PPROF" help:"Serve Go's profiles under /debug/pprof/ on --http-addr."`
	APIToken        string        `name:"api-token" env:"OUTBOX_API_TOKEN" placeholder:"TOKEN" help:"Token for operators, who may read and change events with the API and the operations page; at least 16 characters. Set it in the environment or a file, because other users of the machine can read flags. If there is no token at all, events can be read only if --http-addr is a loopback address, and nobody can change them."`
	APITokenFile    string        `name:"api-token-file" env:"OUTBOX_API_TOKEN_FILE" placeholder:"FILE" help:"File that contains only the token for operators."`
	ViewerToken     string        `name:"viewer-token" env:"OUTBOX_VIEWER_TOKEN" placeholder:"TOKEN" help:"Token for viewers, who may read events but not change them; at least 16 characters."`
	ViewerTokenFile string        `name:"viewer-token-file" env:"OUTBOX_VIEWER_TOKEN_FILE" placeholder:"FILE" help:"File that contains only the token for viewers."`
	OTLPEndpoint    string        `name:"otlp-endpoint" env:"OTEL_EXPORTER_OTLP_ENDPOINT" placeholder:"URL" help:"URL of an OpenTelemetry collector for traces (OTLP over HTTP), such as http://localhost:4318. If empty, there are no traces."`
}
