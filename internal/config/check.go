package config

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/outbox-relay/outbox-relay/relay"
)

// minTokenLength is the minimum number of characters of an API token, so that nobody can guess the token.
const minTokenLength = 16

// After parsing, kong calls the AfterApply method of each group of settings. These methods check the settings, and add problems to the
// Loader. They always return nil, because kong would skip the other groups after an error.

// AfterApply checks the log settings.
func (g *Log) AfterApply(l *Loader) error {
	if _, err := parseLevels(g.LogLevel); err != nil {
		l.AddProblem("log-level", g.LogLevel, err.Error())
	}
	l.CheckOneOf("log-format", g.LogFormat, "auto", "text", "json")
	return nil
}

// AfterApply completes the entries, and checks their names, databases and schemas. Their other settings matter only with [Relay].
func (d *Database) AfterApply(l *Loader) error {
	l.database, d.Outboxes = d, nil
	for _, e := range l.entries {
		e.Database, e.Schema = cmp.Or(e.Database, d.source()), cmp.Or(e.Schema, d.Schema)
		e.InheritsDatabase = e.Database == d.source()
		d.Outboxes = append(d.Outboxes, e.Entry)
	}
	var configs []relay.Config
	for i, e := range d.Entries() {
		c := relay.NewConfig(l.parseDatabase(i, "database-url", e.Database), "amqp://localhost") // any valid URL
		c.Name, c.Schema = e.Name, e.Schema
		configs = append(configs, c)
	}
	l.check(configs)
	return nil
}

// AfterApply sets r.Configs, reads the API tokens that are in files, and checks the settings.
func (r *Relay) AfterApply(l *Loader) error {
	r.Configs = nil
	if r.AMQPURLFile != "" && l.originOf("amqp-url") == byDefault {
		r.AMQPURLs = nil
	}
	for i, e := range l.database.Entries() {
		c := r.Config
		c.Name, c.Schema, c.Database = e.Name, e.Schema, l.parseDatabase(i, "database-url", e.Database)
		if listen := e.ListenSource(r); listen != (Source{}) {
			c.Listen = l.parseDatabase(i, "listen-url", listen)
		}
		c.ReadAMQPURLs = cmp.Or(e.AMQP, Source{strings.Join(r.AMQPURLs, ","), r.AMQPURLFile}).readURLs
		c.RoutingKey, c.ScanInterval = cmp.Or(e.RoutingKey, c.RoutingKey), cmp.Or(e.ScanInterval, c.ScanInterval)
		if e.Exchange != nil {
			if c.Exchange = *e.Exchange; c.Exchange == "" {
				c.ExchangeType = ""
			}
		}
		r.Configs = append(r.Configs, c)
	}
	l.check(r.Configs)

	if r.HTTPAddr != "" {
		_, port, err := net.SplitHostPort(r.HTTPAddr)
		if _, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil {
			l.AddProblem("http-addr", r.HTTPAddr, "must be host:port, such as 127.0.0.1:9180 or :9180, or empty")
		}
	}
	r.APIToken = l.readToken("api-token", Source{r.APIToken, r.APITokenFile})
	r.ViewerToken = l.readToken("viewer-token", Source{r.ViewerToken, r.ViewerTokenFile})
	if r.ViewerToken != "" && r.ViewerToken == r.APIToken {
		l.AddProblem("viewer-token", "***", "must differ from "+l.fullName("api-token")+", because viewers must not change events")
	}
	if r.OTLPEndpoint != "" {
		u, err := url.Parse(r.OTLPEndpoint)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
			l.AddProblem("otlp-endpoint", r.OTLPEndpoint, "must be a URL without user, password and query, such as http://localhost:4318, "+
				"or empty; put credentials into OTEL_EXPORTER_OTLP_HEADERS")
		}
	}
	return nil
}

// check adds the problems that the package relay finds in the settings of the entries.
func (l *Loader) check(configs []relay.Config) {
	for _, p := range relay.Check(configs...) {
		l.addEntryProblem(p.Index, p.Setting, p.Value, p.Reason)
	}
}

// readToken returns a token, and adds a problem if it is wrong. flag is the name of the token's flag.
func (l *Loader) readToken(flag string, source Source) string {
	token, err := source.read()
	switch n := len(token); {
	case err != nil:
		l.addEntryProblem(noEntry, flag, "***", err.Error())
	case strings.TrimSpace(token) != token:
		l.addEntryProblem(noEntry, flag, "***", "must not begin or end with a space or a line break, because HTTP can't carry it")
	case n > 0 && n < minTokenLength:
		l.addEntryProblem(noEntry, flag, "***", fmt.Sprintf("must have at least %d characters, not %d", minTokenLength, n))
	}
	return token
}
