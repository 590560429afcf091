// Package config reads the settings of outbox-relay. It defines and checks those that the package relay does not have, and connects to no
// server.
//
// The value of a setting comes from the first of these places that has one: the command line, the environment, the YAML file that --config
// names, the default. The keys of the file are the names of the flags. An environment variable that is set but empty counts as a value.
//
// All problems with the settings are collected, and reported together in one error. Messages of this package never contain a password.
//
// A command embeds the groups of settings that it needs: File, Log, Database and Relay, or Settings, which contains all of them. A
// [Loader] creates the parser that fills them.
package config

import "github.com/outbox-relay/outbox-relay/relay"

// Settings contains all settings. `outbox-relay run` uses all of them, other commands only some. They can share a config file nevertheless.
type Settings struct {
	File     `group:"General:"`
	Log      `group:"General:"`
	Database `group:"PostgreSQL:"`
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
}

// Relay contains the settings that only the relay and doctor need. Most of them are defined by the package relay.
type Relay struct {
	ListenURL     string   `name:"listen-url" env:"OUTBOX_LISTEN_URL" placeholder:"URL" group:"PostgreSQL:" help:"URL of a direct connection for LISTEN, needed if --database-url leads to a pooler in transaction mode. If empty, --database-url is used."`
	ListenURLFile string   `name:"listen-url-file" env:"OUTBOX_LISTEN_URL_FILE" placeholder:"FILE" group:"PostgreSQL:" help:"File that contains only the value for --listen-url. It is read again for each new connection."`
	AMQPURLs      []string `name:"amqp-url" env:"AMQP_URL" default:"amqp://guest:guest@localhost:5672/" type:"urls" placeholder:"URL,..." group:"RabbitMQ:" help:"URL of RabbitMQ, or several separated by commas, which are tried in turn."`
	AMQPURLFile   string   `name:"amqp-url-file" env:"AMQP_URL_FILE" placeholder:"FILE" group:"RabbitMQ:" help:"File that contains only the value for --amqp-url. It is read again for each new connection."`

	relay.Config

	HTTPAddr        string `name:"http-addr" env:"OUTBOX_HTTP_ADDR" default:"127.0.0.1:9180" placeholder:"HOST:PORT" help:"Address of the HTTP server for the operations page, the API, metrics and health checks. If empty, there is no HTTP server."`
	Pprof           bool   `name:"pprof" env:"OUTBOX_PPROF" help:"Serve Go's profiles under /debug/pprof/ on --http-addr. If a token is set, they need one."`
	APIToken        string `name:"api-token" env:"OUTBOX_API_TOKEN" placeholder:"TOKEN" help:"Token for operators, who may read and change events with the API and the operations page; at least 16 characters. Set it in the environment or a file, because other users of the machine can read flags. If there is no token at all, events can be read only if --http-addr is a loopback address, and nobody can change them."`
	APITokenFile    string `name:"api-token-file" env:"OUTBOX_API_TOKEN_FILE" placeholder:"FILE" help:"File that contains only the token for operators."`
	ViewerToken     string `name:"viewer-token" env:"OUTBOX_VIEWER_TOKEN" placeholder:"TOKEN" help:"Token for viewers, who may read events but not change them; at least 16 characters."`
	ViewerTokenFile string `name:"viewer-token-file" env:"OUTBOX_VIEWER_TOKEN_FILE" placeholder:"FILE" help:"File that contains only the token for viewers."`
	OTLPEndpoint    string `name:"otlp-endpoint" env:"OTEL_EXPORTER_OTLP_ENDPOINT" placeholder:"URL" help:"URL of an OpenTelemetry collector for traces (OTLP over HTTP), such as http://localhost:4318. If empty, there are no traces."`

	Configs []relay.Config `kong:"-"` // the complete settings for each of [Database.Entries]
}
