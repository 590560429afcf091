package relay

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Outbox is an entry of [Config.Outboxes]. Name is required. The other fields mean the same as in [Config], from which they get their
// value if they have none.
type Outbox struct {
	// Name identifies the outbox in messages, log lines and metrics (see [OutboxName]). Consumers may store it, so it should not change.
	Name string

	// Entries with the same two pointers share their connections. Listen is taken from Config only together with Database.
	Database, Listen *pgxpool.Config
	// If several entries of a database match a schema, one without a pattern serves it, or else the first.
	Schema string

	AMQPURLs           []string
	ReadAMQPURLs       func() ([]string, error)
	Exchange           string
	UseDefaultExchange bool
	RoutingKey         string
	ScanInterval       time.Duration
}

var validName = regexp.MustCompile(`^[\w-]{1,63}$`)

// CheckName returns an error if name is not allowed as [Outbox.Name]. The text of the error begins with "must".
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return errors.New("must consist of 1 to 63 letters, digits, _ and -")
	}
	return nil
}

// OutboxName returns the name of the outbox in a schema. entryName and configuredSchema are the fields of its entry in [Config.Outboxes].
// Without such a list, entryName is empty, and the name is the schema. An entry "eu" with a pattern gives names like "eu.tenant_7".
func OutboxName(entryName, configuredSchema, schema string) string {
	switch {
	case entryName == "":
		return schema
	case sql.IsPattern(configuredSchema):
		return entryName + "." + schema
	}
	return entryName
}

// entry contains the complete settings for an entry of Config.Outboxes, or for a Config without this list.
type entry struct {
	Config
	name            string
	index           int
	hasScanInterval bool // whether the entry has a scan interval of its own

	publisher *publisher.Publisher // shared by all outboxes of the entry
	connect   func()               // starts the publisher, if that has not happened yet; set while the entry's database is open
}

// hasManyOutboxes reports whether there is a list or a pattern, even if it stands for only one outbox.
func (c *Config) hasManyOutboxes() bool { return len(c.Outboxes) > 0 || sql.IsPattern(c.Schema) }

// entries returns the settings of each entry, at least one. The error names each entry and field with a wrong value.
func (c *Config) entries() ([]*entry, error) {
	if len(c.Outboxes) == 0 {
		e := c.newEntry(0, &Outbox{})
		return []*entry{e}, e.prepare()
	}
	var entries []*entry
	var problems []error
	for i := range c.Outboxes {
		e := c.newEntry(i, &c.Outboxes[i])
		err := e.prepare()
		if nameErr := CheckName(e.name); nameErr != nil {
			err = errors.Join(fmt.Errorf("its Name %w", nameErr), err)
		}
		for _, earlier := range entries {
			if earlier.name == e.name || earlier.sharesDatabase(e) && earlier.Schema == e.Schema {
				err = errors.Join(fmt.Errorf("has the same Name, or the same Database and Schema, as Outboxes[%d]", earlier.index), err)
			}
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("Outboxes[%d] (%q): %w", i, e.name, err))
		}
		entries = append(entries, e)
	}
	return entries, errors.Join(problems...)
}

// newEntry combines the settings of o, those of c, and the defaults.
func (c *Config) newEntry(index int, o *Outbox) *entry {
	e := &entry{Config: *c, name: o.Name, index: index, hasScanInterval: o.ScanInterval != 0}
	if o.Database != nil {
		e.Database, e.Listen = o.Database, nil
	}
	if len(o.AMQPURLs) > 0 || o.ReadAMQPURLs != nil {
		e.AMQPURLs, e.ReadAMQPURLs = o.AMQPURLs, o.ReadAMQPURLs
	}
	if o.Exchange != "" || o.UseDefaultExchange {
		e.Exchange, e.UseDefaultExchange = o.Exchange, o.UseDefaultExchange
	}
	if o.UseDefaultExchange {
		e.ExchangeType = ""
	}
	e.Listen, e.Schema = cmp.Or(o.Listen, e.Listen), cmp.Or(o.Schema, e.Schema)
	e.RoutingKey, e.ScanInterval = cmp.Or(o.RoutingKey, e.RoutingKey), cmp.Or(o.ScanInterval, e.ScanInterval)
	e.AMQPURLs, e.DelayedExchanges = slices.Clone(e.AMQPURLs), slices.Clone(e.DelayedExchanges)
	e.setDefaults()
	return e
}

func (e *entry) sharesDatabase(other *entry) bool {
	return e.Database == other.Database && e.Listen == other.Listen
}

// prepare creates the entry's publisher. It returns an error if a setting is wrong, or a file for RabbitMQ can't be read.
func (e *entry) prepare() (err error) {
	if err := e.validate(); err != nil {
		return err
	}
	e.publisher, err = publisher.New(publisher.Options{
		URLs: e.readAMQPURLs, CAFile: e.AMQPCAFile, CertFile: e.AMQPCertFile, KeyFile: e.AMQPKeyFile,
		Exchange: e.Exchange, ExchangeType: e.ExchangeType, RoutingKey: e.RoutingKey, DelayedExchanges: e.DelayedExchanges,
		ConfirmTimeout: e.ConfirmTimeout, Instance: strings.TrimSpace("outbox-relay " + e.Instance + " " + e.name), Logger: e.publisherLogger(),
	})
	if err != nil {
		return fmt.Errorf("reading the AMQP URLs and their files for TLS: %w", err)
	}
	return nil
}

func (e *entry) publisherLogger() *slog.Logger {
	if e.hasManyOutboxes() {
		return e.componentLogger("publisher").With("outbox", OutboxName(e.name, e.Schema, e.Schema))
	}
	return e.componentLogger("publisher")
}
