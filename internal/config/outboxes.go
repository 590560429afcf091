package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Entry is an item of the list "outboxes" in the config file. It describes one outbox, or many if its schema is a pattern. If the item
// leaves out Database or Schema, the field contains the general setting. Other fields that it leaves out are zero.
type Entry struct {
	Name         string
	Schema       string
	Database     Source
	Listen       Source
	AMQPURLs     []string
	AMQPURLFile  string
	Exchange     *string // empty for AMQP's default exchange
	RoutingKey   string
	ScanInterval time.Duration

	InheritsDatabase bool // whether Database is the general one, so that the general --listen-url applies, too
}

// HasAMQPURL reports whether the entry has its own broker or vhost.
func (e *Entry) HasAMQPURL() bool { return len(e.AMQPURLs) > 0 || e.AMQPURLFile != "" }

// Broker returns the general settings of RabbitMQ with the entry's changes.
func (e *Entry) Broker(general Broker) *Broker {
	b := &general
	if e.HasAMQPURL() {
		b.AMQPURLs, b.AMQPURLFile = e.AMQPURLs, e.AMQPURLFile
	}
	if e.Exchange != nil {
		b.Exchange = *e.Exchange
	}
	if b.Exchange == "" {
		b.ExchangeType = ""
	}
	b.RoutingKey = cmp.Or(e.RoutingKey, b.RoutingKey)
	return b
}

// ListenSource returns the entry's URL for LISTEN, which may be inherited. It is zero if the URL of the database is used.
func (e *Entry) ListenSource(general *Relay) Source {
	if e.InheritsDatabase {
		return cmp.Or(e.Listen, Source{general.ListenURL, general.ListenURLFile})
	}
	return e.Listen
}

// entryKeys are the settings that an entry can have.
var entryKeys = []string{
	"name", "schema", "database-url", "database-url-file", "listen-url", "listen-url-file", "amqp-url", "amqp-url-file",
	"exchange", "routing-key", "scan-interval",
}

// entryLoader contains an entry, and collects its problems.
type entryLoader struct {
	Entry
	*Loader
	origin string // "in FILE, line N"
}

// reject adds a problem of the entry as a whole.
func (e *entryLoader) reject(format string, args ...any) {
	e.problems = append(e.problems, e.entryLabel+", "+e.origin+": "+fmt.Sprintf(format, args...))
}

// parseEntries reads the items of the list "outboxes" into l.entries.
func (l *Loader) parseEntries(path string, list *yaml.Node) {
	for i, node := range list.Content {
		e := &entryLoader{Loader: NewLoader(nil), origin: fmt.Sprintf("in %s, line %d", path, node.Line)}
		e.entryLabel = fmt.Sprintf("entry %d of outboxes", i+1)
		e.parse(path, node)
		if e.Name != "" && slices.ContainsFunc(l.entries, func(earlier *entryLoader) bool { return earlier.Name == e.Name }) {
			e.reject("an earlier entry has the same name")
		}
		l.entries = append(l.entries, e)
	}
}

// parse reads the entry from an item of the list.
func (e *entryLoader) parse(path string, node *yaml.Node) {
	if node.Kind != yaml.MappingNode {
		e.reject(`write one setting per line, beginning with "- name: billing"`)
		return
	}
	for pair := range slices.Chunk(node.Content, 2) {
		if pair[0].Value == "name" && relay.CheckName(pair[1].Value) == nil {
			e.entryLabel = fmt.Sprintf("outbox %q", pair[1].Value)
		}
	}
	for pair := range slices.Chunk(node.Content, 2) {
		key := pair[0].Value
		isRepeated := e.origins[key] != ""
		e.origins[key] = fmt.Sprintf("in %s, line %d", path, pair[0].Line)
		switch value, err := nodeValue(pair[1], key == "amqp-url"); {
		case !slices.Contains(entryKeys, key):
			e.reject("an entry has no setting %s, only %s", formatValue(key), strings.Join(entryKeys, ", "))
		case isRepeated:
			e.reject("%s is set twice", key)
		case err != nil:
			e.reject("%s %v", key, err)
		default:
			e.set(key, value)
		}
	}
	if e.origins["name"] == "" {
		e.reject("name is missing")
	}
}

// set stores the value of a key, which is a string, or a []string for amqp-url.
func (e *entryLoader) set(key string, value any) {
	text, _ := value.(string)
	if urls, isList := value.([]string); isList {
		text = strings.Join(urls, ",")
		e.AMQPURLs = urls
	}
	// If a tool that generates the file leaves a value empty, inheriting would send a tenant's events to the wrong place.
	if strings.TrimSpace(text) == "" && key != "exchange" {
		e.AddProblem(key, text, "must not be empty")
		return
	}
	switch key {
	case "name":
		e.Name = text
		if err := relay.CheckName(text); err != nil {
			e.AddProblem(key, text, err.Error())
		}
	case "schema":
		e.Schema = text
		if err := sql.CheckSchemaName(text); err != nil {
			e.AddProblem(key, text, err.Error())
		}
	case "database-url":
		e.Database.URL = text
	case "database-url-file":
		e.Database.File = text
	case "listen-url":
		e.Listen.URL = text
	case "listen-url-file":
		e.Listen.File = text
	case "amqp-url":
		if e.AMQPURLs == nil {
			e.AMQPURLs = splitURLs(text)
		}
	case "amqp-url-file":
		e.AMQPURLFile = text
	case "exchange":
		e.Exchange = &text
		e.checkExchange(text)
	case "routing-key":
		e.RoutingKey = text
		e.checkRoutingKey(text)
	case "scan-interval":
		var err error
		if e.ScanInterval, err = time.ParseDuration(text); err != nil {
			e.AddProblem(key, text, durationHint)
		}
		e.checkMin(key, e.ScanInterval, minScanInterval)
	}
}

// completeEntries checks the databases of the entries, fills in the inherited ones and the schemas, and sets d.Outboxes.
func (l *Loader) completeEntries(d *Database) {
	d.Outboxes = nil
	for i, e := range l.entries {
		if e.Database != (Source{}) {
			e.checkDatabaseURL("database-url", e.Database.URL, e.Database.File)
		}
		e.Database, e.Schema = cmp.Or(e.Database, d.source()), cmp.Or(e.Schema, d.Schema)
		e.InheritsDatabase = e.Database == d.source()
		for _, earlier := range l.entries[:i] {
			if earlier.Database == e.Database && earlier.Schema == e.Schema && len(earlier.problems)+len(e.problems) == 0 {
				e.reject("%s has the same database and schema", earlier.entryLabel)
			}
		}
		d.Outboxes = append(d.Outboxes, e.Entry)
	}
}

// checkListenURLs checks the entries' URLs for LISTEN.
func (l *Loader) checkListenURLs(r *Relay) {
	for i, e := range l.entries {
		if e.Listen != (Source{}) {
			e.checkDatabaseURL("listen-url", e.Listen.URL, e.Listen.File)
		}
		for _, earlier := range l.entries[:i] {
			if earlier.Database == e.Database && earlier.ListenSource(r) != e.ListenSource(r) && len(earlier.problems)+len(e.problems) == 0 {
				e.reject("listen-url must be the same as for %s, because outboxes of one database share their connections", earlier.entryLabel)
			}
		}
	}
}
