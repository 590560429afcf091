package sql

import (
	"cmp"
	"regexp"
	"strings"
)

// Definitions contains those parts of a schema that must stay as the migrations made them: functions, indexes and storage parameters.
type Definitions struct {
	Functions map[string]string // body of each function, by the function's name; empty if it is BEGIN ATOMIC, as in pg_proc.prosrc
	Options   []string          // storage parameters of the events table, such as fillfactor=80
	Indexes   map[string]string // definition of each index after the word USING, by the index's name
}

// ExpectedDefinitions returns the definitions that the migrations create, so that the caller can compare them with those in a database. It
// reads functions and storage parameters from the migrations. The indexes are listed here in the form in which PostgreSQL shows them.
func ExpectedDefinitions(schema string) *Definitions {
	table := regexp.MustCompile(`(?s)\.events \(\n.*?\n\) with \((.*?)\n\);`)
	option := regexp.MustCompile(`(\w+)\s*=\s*([\d.]+)`)
	expected := &Definitions{
		Functions: map[string]string{},
		Indexes: map[string]string{
			"events_pkey": "btree (id)",
			"events_new":  "btree (sequence) WHERE (waits_for = 'relay'::text)",
			"events_due":  "btree (waits_for, available_at, sequence) WHERE (waits_for = ANY (ARRAY['time'::text, 'schedule'::text, 'capacity'::text]))",
			"events_parked": "btree (waits_for, waits_on, sequence) WHERE " +
				"((waits_for = ANY (ARRAY['destination'::text, 'key'::text, 'resume'::text, 'operator'::text, 'nothing'::text])) AND " +
				"(published_at IS NULL))",
			"events_by_key":   "btree (ordering_key, sequence) WHERE holds_key",
			"events_finished": "btree (finished_at, sequence) WHERE (finished_at IS NOT NULL)",
		},
	}
	text := migrationsUpTo(schema, Version())
	for _, match := range functionPattern(schema).FindAllStringSubmatch(text, -1) {
		name, body := cmp.Or(match[1], match[3]), match[2]
		expected.Functions[name] = body // a later migration overwrites the body of an earlier one
	}
	for _, match := range option.FindAllStringSubmatch(table.FindStringSubmatch(text)[1], -1) {
		expected.Options = append(expected.Options, match[1]+"="+match[2])
	}
	return expected
}

// functionPattern matches the statements that create functions. If the body is in quotes, the first two groups are the name and the body.
// If it is BEGIN ATOMIC, the third group is the name.
func functionPattern(schema string) *regexp.Regexp {
	head := `create (?:or replace )?function ` + regexp.QuoteMeta(quoteName(schema)) + `\.(\w+)\(`
	quoted := `\n` + head + `.*?\$\$(.*?)\$\$;`
	atomic := `\nexecute \$\$ ` + head + `.*?\$\$;`
	return regexp.MustCompile(`(?s)` + quoted + `|` + atomic)
}

// repairStatements returns the statements that replace all functions by those of a version. They follow the order of the migrations, so
// the latest definition remains. The functions keep their privileges, except that PUBLIC loses those which the migrations revoke.
func repairStatements(schema string, version int32) string {
	needed := regexp.MustCompile(functionPattern(schema).String() + `|\nrevoke execute on function [^\n]* from public;`)
	statements := strings.Join(needed.FindAllString(migrationsUpTo(schema, version), -1), "")
	return strings.NewReplacer("\ncreate function ", "\ncreate or replace function ", "$$ create function ", "$$ create or replace function ").
		Replace(statements)
}

// migrationsUpTo returns the text of the migrations that lead to a version.
func migrationsUpTo(schema string, version int32) (text string) {
	for _, name := range migrations[:version] {
		text += render(name, templateData(schema))
	}
	return text
}
