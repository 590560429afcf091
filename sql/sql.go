// Package sql contains all SQL of the relay: the migrations, and the statements that other packages execute. Each has a file of its own,
// which is a template, because users can choose the name of the schema. The package also applies the migrations and reads the version of a
// schema.
package sql

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

//go:embed migration/*.sql statement/*.sql fragment/*.sql
var files embed.FS

// templates contains each SQL file under its path. A part that several statements have in common has only its file's name, as in
// {{template "filter.sql" .}}.
var templates = parseFiles()

func parseFiles() *template.Template {
	all, commentLine := template.New("").Option("missingkey=error"), regexp.MustCompile(`(?m)^ *--.*\n`)
	for _, name := range must(fs.Glob(files, "*/*.sql")) {
		text := string(must(files.ReadFile(name)))
		if path.Dir(name) == "statement" {
			text = commentLine.ReplaceAllString(text, "") // so that pg_stat_activity shows the statement itself
		}
		must(all.New(strings.TrimPrefix(name, "fragment/")).Parse(text))
	}
	return all
}

// render fills in one of the templates with the data that templateData returns.
func render(name string, data map[string]any) string {
	var text strings.Builder
	return must(&text, templates.ExecuteTemplate(&text, name, data)).String()
}

// must panics if there is an error. It is for errors that depend only on the embedded files, so that any test finds them.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// CheckSchemaName returns an error if an outbox can't have this name as its schema. The text of the error begins with "must".
func CheckSchemaName(name string) error {
	switch {
	case name == "" || len(name) > 63: // PostgreSQL's limit for names, NAMEDATALEN - 1
		return fmt.Errorf("must have 1 to 63 bytes, not %d", len(name))
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("must be UTF-8 without a zero byte or another control character")
	case strings.HasPrefix(name, "pg_"):
		return errors.New("must not begin with pg_, because PostgreSQL reserves such names")
	case strings.Contains(name, "$$") || strings.Contains(name, "$migration$"):
		return errors.New("must not contain $$ or $migration$, because these end the bodies of SQL functions and migrations")
	}
	return nil
}

// templateData returns the values that the SQL files can use, as in {{.schema}}. Names of tables and other objects are quoted as
// identifiers. If the key ends in _literal, they are quoted as string literals instead.
func templateData(schema string) map[string]any {
	name, inSetting := quoteName(schema), schema
	if name != schema {
		inSetting = "_" + shortHash(schema)
	}
	return map[string]any{
		"clock_tolerance":          fmt.Sprint(ClockTolerance.Seconds(), " seconds"),
		"application_name_literal": quoteLiteral(ApplicationName(schema, "")),
		"shared_name_literal":      quoteLiteral(ApplicationName("*", "")),
		"given_up":                 false, // see ForGivenUp
		"commit_class":             commitLockClass,
		"queued_flag":              "outbox_relay.queued." + inSetting + ".events",
		"notifier_class":           notifierLockClass,
		"schema":                   name,
		"schema_hash":              shortHash(schema),
		"schema_literal":           quoteLiteral(schema),
		"commits_literal":          quoteLiteral(name + ".commits"),
		"owner_literal":            quoteLiteral(name + ".owner"),
		"heartbeat_literal":        quoteLiteral(name + ".heartbeat"),
		"table_literal":            quoteLiteral(name + ".events"),
		"new_literal":              quoteLiteral(name + ".events_new"),
		"due_literal":              quoteLiteral(name + ".events_due"),
		"parked_literal":           quoteLiteral(name + ".events_parked"),
		"sequence_literal":         quoteLiteral(name + ".events_sequence_seq"),
	}
}

// ClockTolerance is how far the clock of a producer may be ahead of the database's. An event that is due within this time keeps its place among
// the events of its ordering key.
const ClockTolerance = 3 * time.Second

// Channel is the channel of all notifications. A payload begins with the schema of an outbox. A writer adds a line break and the number of
// its commit.
const Channel = "outbox_relay"

// The first halves of the keys of advisory locks, which pg_locks shows as classid.
const (
	commitLockClass   = 0x6f757463 // "outc": a writer is committing; the second half is the oid of the outbox's sequence commits
	notifierLockClass = 0x6f75746e // "outn": a writer notifies; the second half depends on the time
)

// ApplicationName returns the application_name for the database sessions of a relay. instance is the relay's name, which is the last part.
// The first part depends only on the schema, so other processes can find the relays of a schema. Sessions that many outboxes share have the
// schema "*".
func ApplicationName(schema, instance string) string {
	return "outbox-relay " + shortHash(schema) + " " + instance
}

// shortHash returns eight hexadecimal digits that stand for a schema where its name would be too long, or has characters that are not allowed.
func shortHash(schema string) string {
	sum := sha256.Sum256([]byte(schema))
	return hex.EncodeToString(sum[:4])
}

// keywords are the words that SQL or PL/pgSQL does not accept as a name in all places.
var keywords = strings.Fields(`
	all analyse analyze and any array as asc asymmetric authorization begin between bigint binary bit boolean both case cast char character
	check coalesce collate collation column concurrently constraint create cross current_catalog current_date current_role current_schema
	current_time current_timestamp current_user dec decimal default deferrable desc distinct do else end except exists extract false fetch
	float for foreign freeze from full grant greatest group grouping having ilike in initially inner inout int integer intersect interval
	into is isnull join json json_array json_arrayagg json_exists json_object json_objectagg json_query json_scalar json_serialize json_table
	json_value lateral leading least left like limit localtime localtimestamp merge_action national natural nchar none normalize not notnull
	null nullif numeric offset on only or order out outer overlaps overlay placing position precision primary real references returning right
	row select session_user setof similar smallint some substring symmetric system_user table tablesample then time timestamp to trailing
	treat trim true union unique user using values varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement
	xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable`)

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// quoteName returns a name as an SQL identifier. Like pg_dump, it adds quotes only if they are needed. So a tool that replaces a schema's
// name in a dump also finds it in the bodies of functions.
func quoteName(name string) string {
	if plainName.MatchString(name) && !slices.Contains(keywords, name) {
		return name
	}
	return pgx.Identifier{name}.Sanitize()
}

// quoteLiteral returns s as an SQL string literal. Like PostgreSQL's quote_literal, it is correct for any value of
// standard_conforming_strings.
func quoteLiteral(s string) string {
	s = strings.ReplaceAll(s, "'", "''")
	if strings.Contains(s, `\`) {
		return ` E'` + strings.ReplaceAll(s, `\`, `\\`) + `'`
	}
	return "'" + s + "'"
}
