package config

import (
	"fmt"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

const minScanInterval = 10 * time.Millisecond

// After parsing, kong calls the AfterApply method of each group of settings. These methods check the settings, and add problems to the
// Loader. They always return nil, because kong would skip the other groups after an error.

// AfterApply checks the log settings.
func (g *Log) AfterApply(l *Loader) error {
	if _, _, err := parseLevels(g.LogLevel); err != nil {
		l.AddProblem("log-level", g.LogLevel, err.Error())
	}
	l.CheckOneOf("log-format", g.LogFormat, "auto", "text", "json")
	return nil
}

// AfterApply checks the settings of PostgreSQL.
func (d *Database) AfterApply(l *Loader) error {
	l.checkDatabaseURL("database-url", d.DatabaseURL, d.DatabaseURLFile)
	if err := sql.CheckSchemaName(d.Schema); err != nil {
		l.AddProblem("schema", d.Schema, err.Error())
	}
	l.completeEntries(d)
	l.database = d
	return nil
}

// AfterApply checks the settings of RabbitMQ.
func (b *Broker) AfterApply(l *Loader) error {
	l.checkAMQPURLs(b)
	l.checkTLS(b)
	l.checkExchange(b.Exchange)
	switch t := b.ExchangeType; {
	case t == "" || strings.HasPrefix(t, "x-"):
	default:
		l.CheckOneOf("exchange-type", t, "direct", "topic", "fanout", "headers", "x-...", "empty (not declared)")
	}
	if b.Exchange == "" && b.ExchangeType != "" {
		l.AddProblem("exchange-type", b.ExchangeType, "must be empty when --exchange is: AMQP's default exchange can't be declared")
	}
	if slices.Contains(b.DelayedExchanges, "") {
		l.AddProblem("delayed-exchanges", b.DelayedExchanges, "must not contain an empty name")
	}
	l.checkRoutingKey(b.RoutingKey)
	l.CheckOneOf("unroutable", b.Unroutable, "retry", "dead", "accept")
	return nil
}

// AfterApply checks the settings of the relay. It also reads the API tokens that are in files.
func (r *Relay) AfterApply(l *Loader) error {
	if r.HasListenURL() {
		l.checkDatabaseURL("listen-url", r.ListenURL, r.ListenURLFile)
	}
	l.checkListenURLs(r)
	l.CheckOneOf("wake", r.Wake, "notify", "none")
	l.CheckOneOf("after-dead", r.AfterDead, "wait", "continue")
	l.checkMin("scan-interval", r.ScanInterval, minScanInterval)
	l.checkRange("batch-size", r.BatchSize, 1, 10_000)
	l.checkRange("max-event-bytes", r.MaxEventBytes, 1, 512<<20)
	l.checkRange("max-attempts", r.MaxAttempts, 1, math.MaxInt32) // the number of attempts is saved as an integer in SQL
	l.checkMin("confirm-timeout", r.ConfirmTimeout, time.Millisecond)
	l.checkMin("backoff-base", r.BackoffBase, time.Millisecond)
	l.checkMin("retention", r.Retention, 0)
	l.checkMin("grace", r.Grace, 0)
	if !l.hasProblem["confirm-timeout"] && r.Lease <= r.ConfirmTimeout {
		l.AddProblem("lease", r.Lease, fmt.Sprintf("must be longer than %s, which is %s, %s: otherwise claims expire "+
			"while RabbitMQ may still confirm their events", l.fullName("confirm-timeout"), r.ConfirmTimeout, l.originOf("confirm-timeout")))
	}
	if !l.hasProblem["backoff-base"] && r.BackoffMax < r.BackoffBase {
		l.AddProblem("backoff-max", r.BackoffMax, fmt.Sprintf("must not be shorter than %s, which is %s, %s",
			l.fullName("backoff-base"), r.BackoffBase, l.originOf("backoff-base")))
	}
	if r.HTTPAddr != "" {
		_, port, err := net.SplitHostPort(r.HTTPAddr)
		if _, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil {
			l.AddProblem("http-addr", r.HTTPAddr, "must be host:port, such as 127.0.0.1:9180 or :9180, or empty")
		}
	}
	l.readTokens(r)
	if r.OTLPEndpoint != "" {
		u, err := url.Parse(r.OTLPEndpoint)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
			l.AddProblem("otlp-endpoint", r.OTLPEndpoint, "must be a URL without user, password and query, such as http://localhost:4318, "+
				"or empty; put credentials into OTEL_EXPORTER_OTLP_HEADERS")
		}
	}
	return nil
}

func (l *Loader) checkExchange(name string) {
	if len(name) > 255 {
		l.AddProblem("exchange", name, fmt.Sprintf("must have at most 255 bytes (AMQP), not %d", len(name)))
	}
}

func (l *Loader) checkRoutingKey(template string) {
	if err := publisher.CheckRoutingKey(template); err != nil {
		l.AddProblem("routing-key", template, err.Error())
	}
}

// checkMin adds a problem if value is less than minimum.
func (l *Loader) checkMin(flag string, value, minimum time.Duration) {
	if value < minimum {
		l.AddProblem(flag, value, fmt.Sprintf("must be at least %s", minimum))
	}
}

// checkRange adds a problem unless minimum <= value <= maximum.
func (l *Loader) checkRange(flag string, value, minimum, maximum int) {
	if value < minimum || value > maximum {
		l.AddProblem(flag, value, fmt.Sprintf("must be %d to %d", minimum, maximum))
	}
}
