package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/outbox-relay/outbox-relay/relay"
)

// Entry is an item of the list "outboxes" in the config file. It describes one outbox, or many if its schema is a pattern. If the item
// leaves out Database or Schema, the field contains the general setting. Other fields that it leaves out are zero.
type Entry struct {
	Name, Schema           string
	Database, Listen, AMQP Source
	Exchange               *string // empty for AMQP's default exchange
	RoutingKey             string
	ScanInterval           time.Duration

	InheritsDatabase bool // whether Database is the general one, so that the general --listen-url applies, too
}

// ListenSource returns the entry's URL for LISTEN, which may be inherited. It is zero if the URL of the database is used.
func (e *Entry) ListenSource(general *Relay) Source {
	if e.InheritsDatabase {
		return cmp.Or(e.Listen, Source{general.ListenURL, general.ListenURLFile})
	}
	return e.Listen
}

// ConfigOf returns the complete settings of an entry.
func (r *Relay) ConfigOf(e *Entry) *relay.Config {
	return &r.Configs[slices.IndexFunc(r.Configs, func(c relay.Config) bool { return c.Name == e.Name })]
}

// entryKeys are the settings that an entry can have.
var entryKeys = []string{
	"name", "schema", "database-url", "database-url-file", "listen-url", "listen-url-file", "amqp-url", "amqp-url-file",
	"exchange", "routing-key", "scan-interval",
}

// fileEntry is an entry, with its values as the file has them.
type fileEntry struct {
	Entry
	values map[string]fileValue
}

// parseEntry adds an item of the list "outboxes" to l.entries.
func (l *Loader) parseEntry(node *yaml.Node) {
	values := l.parseMapping(node, func(key, _ *yaml.Node) bool {
		if !slices.Contains(entryKeys, key.Value) {
			l.addFileProblem(key, "an entry has no setting %s, only %s", formatValue(key.Value), strings.Join(entryKeys, ", "))
		}
		return slices.Contains(entryKeys, key.Value)
	})
	if _, hasName := values["name"]; !hasName {
		if values != nil {
			l.addFileProblem(node, "this entry of outboxes has no name")
		}
		return
	}
	source := func(key string) Source { return Source{values[key].text, values[key+"-file"].text} }
	e, index := &fileEntry{values: values}, len(l.entries)
	l.entries = append(l.entries, e)
	e.Name, e.Schema, e.RoutingKey = values["name"].text, values["schema"].text, values["routing-key"].text
	e.Database, e.Listen, e.AMQP = source("database-url"), source("listen-url"), source("amqp-url")
	for _, key := range entryKeys {
		switch v, isSet := values[key]; {
		case !isSet:
		case key == "exchange":
			e.Exchange = &v.text
		case strings.TrimSpace(v.text) == "": // as a tool may generate it; inheriting would send a tenant's events to the wrong place
			l.addEntryProblem(index, key, v.text, "must not be empty")
		case key == "scan-interval":
			if e.ScanInterval, _ = time.ParseDuration(v.text); e.ScanInterval == 0 {
				l.addEntryProblem(index, key, v.text, "must be longer than 0: "+durationHint)
			}
		}
	}
}

// noEntry is the index for a setting that entries do not have.
const noEntry = -1

// addEntryProblem adds a problem with a setting of an entry. It names the place that the user has to change: the entry or the general
// setting, and the setting for a file, such as amqp-url-file, if that has the value.
func (l *Loader) addEntryProblem(index int, flag string, value any, reason string) {
	fileFlag := flag + "-file"
	if index != noEntry && index < len(l.entries) {
		e := l.entries[index]
		if file, ok := e.values[fileFlag]; ok {
			flag, value = fileFlag, file.text
		}
		if v, ok := e.values[flag]; ok {
			l.add(fmt.Sprintf("%s of outbox %s", flag, formatValue(e.Name)), maskUnlessFile(flag, value), v.origin, reason)
			return
		}
	}
	if file := l.texts[fileFlag]; file != "" {
		flag, value = fileFlag, file
	}
	l.AddProblem(flag, value, reason)
}
