package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outbox-relay/outbox-relay/relay"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Choice contains the flag that chooses among many outboxes. A command embeds it after [Database].
type Choice struct {
	Outbox *string `name:"outbox" placeholder:"NAME" help:"Name of the outbox to work on, or a pattern such as 'tenant_*', if --schema is a pattern or the config file lists outboxes. The command status prints the names."`

	IsMany        bool    `kong:"-"` // whether the choice can stand for several outboxes, even if it finds only one
	ChosenEntries []Entry `kong:"-"` // the entries that the chosen outboxes belong to; exactly one unless IsMany
	ChosenSchema  string  `kong:"-"` // if IsMany, a pattern that their schemas must match; otherwise the schema of the only one
}

// AfterApply looks up the outboxes in the settings. It does not check whether their schemas exist. With a list of outboxes, the flag has the
// form ENTRY or ENTRY.SCHEMA, and otherwise SCHEMA. Each part may be a pattern.
func (c *Choice) AfterApply(l *Loader) error {
	d := l.database
	if c.Outbox == nil {
		c.IsMany, c.ChosenEntries, c.ChosenSchema = d.HasMany(), d.Entries(), d.Schema
		if c.IsMany {
			c.ChosenSchema = "*"
		}
		l.checkFlagsApply(l.entries)
	}
	if c.Outbox == nil || l.Err() != nil {
		return nil
	}
	name := *c.Outbox
	entryName, schema, hasSchema := "", name, true
	if len(d.Outboxes) > 0 {
		entryName, schema, hasSchema = strings.Cut(name, ".")
	}
	if !hasSchema {
		schema = "*"
	}
	c.ChosenEntries = slices.DeleteFunc(slices.Clone(d.Entries()), func(e Entry) bool {
		return !sql.Matches(entryName, e.Name) || !sql.IsPattern(e.Schema) && !sql.Matches(schema, e.Schema)
	})
	if len(c.ChosenEntries) == 0 {
		l.AddProblem("outbox", name, describeNames(d.Entries()))
		return nil
	}
	l.checkFlagsApply(slices.DeleteFunc(slices.Clone(l.entries), func(e *fileEntry) bool { return !sql.Matches(entryName, e.Name) }))
	e := &c.ChosenEntries[0]
	if !hasSchema && !sql.IsPattern(name) {
		schema = e.Schema
	}
	c.IsMany, c.ChosenSchema = sql.IsPattern(name) || sql.IsPattern(schema), schema
	switch owner := d.FindOwner(e.Database, schema); {
	case c.IsMany:
	case owner == nil || sql.CheckSchemaName(schema) != nil:
		l.AddProblem("outbox", name, describeNames(d.Entries()))
	case owner.OutboxName(schema) != name:
		l.AddProblem("outbox", name, fmt.Sprintf("the outbox in this schema has the name %q", owner.OutboxName(schema)))
	}
	return nil
}

// checkFlagsApply adds a problem if the command line names a schema or a database that none of the entries uses. Otherwise the command would
// work on another outbox than the user expects.
func (l *Loader) checkFlagsApply(entries []*fileEntry) {
	if len(entries) == 0 {
		return
	}
	d := l.database
	if l.originOf("schema") == onCommandLine && !slices.ContainsFunc(entries, func(e *fileEntry) bool { return e.values["schema"].text == "" }) {
		l.AddProblem("schema", d.Schema, "has no effect, because the list of outboxes sets the schema; leave it out, and use --outbox NAME")
	}
	flag, value := "database-url", d.DatabaseURL
	if d.DatabaseURLFile != "" {
		flag, value = "database-url-file", d.DatabaseURLFile
	}
	if l.originOf(flag) == onCommandLine && !slices.ContainsFunc(entries, func(e *fileEntry) bool { return e.InheritsDatabase }) {
		l.AddProblem(flag, value, "has no effect, because the list of outboxes sets the database; leave out this flag or the config file")
	}
}

// describeNames returns the reason for rejecting an unknown name, with the first few valid names.
func describeNames(entries []Entry) string {
	const maxNames = 10
	var names []string
	for _, e := range entries[:min(len(entries), maxNames)] {
		names = append(names, e.OutboxName(e.Schema))
	}
	if len(entries) > maxNames {
		names = append(names, "and more")
	}
	return "there is no such outbox; the settings have " + strings.Join(names, ", ")
}

// OutboxName returns the name of the entry's outbox in a schema.
func (e *Entry) OutboxName(schema string) string { return relay.OutboxName(e.Name, e.Schema, schema) }

// HasMany reports whether the settings contain a list of outboxes or a pattern.
func (d *Database) HasMany() bool { return len(d.Outboxes) > 0 || sql.IsPattern(d.Schema) }

// Entries returns the entries under "outboxes:" in the config file. Without that list it returns one unnamed entry with the top-level settings.
func (d *Database) Entries() []Entry {
	if len(d.Outboxes) > 0 {
		return d.Outboxes
	}
	return []Entry{{Schema: d.Schema, Database: d.source(), InheritsDatabase: true}}
}

// FindOwner returns the entry that a schema belongs to, or nil. As in the package relay, an entry that names the schema wins over patterns,
// and an earlier pattern over a later one.
func (d *Database) FindOwner(database Source, schema string) (owner *Entry) {
	entries := d.Entries()
	for i := range entries {
		switch e := &entries[i]; {
		case e.Database != database:
		case e.Schema == schema:
			return e
		case owner == nil && sql.IsPattern(e.Schema) && sql.Matches(e.Schema, schema):
			owner = e
		}
	}
	return owner
}
