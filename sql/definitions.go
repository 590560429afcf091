package sql

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Definitions contains those parts of a schema that must stay as the migrations made them: functions, indexes and storage parameters.
type Definitions struct {
	Functions map[string]string // body of each function, by the function's name
	Options   []string          // storage parameters of the events table, such as fillfactor=80
	Indexes   map[string]string // definition of each index after the word USING, by the index's name
}

// ExpectedDefinitions returns the definitions that the migrations create, so that the caller can compare them with those in a database. It
// reads functions and storage parameters from the migrations. The indexes are listed here in the form in which PostgreSQL shows them.
func ExpectedDefinitions(schema string) (*Definitions, error) {
	prefix := regexp.QuoteMeta(pgx.Identifier{schema}.Sanitize()) + `\.`
	function := regexp.MustCompile(`(?s)create (?:or replace )?function ` + prefix + `(\w+)\(.*?\$\$(.*?)\$\$`)
	table := regexp.MustCompile(`(?s)create table ` + prefix + `events \(.*?\n\) with \((.*?)\n\);`)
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
	for _, name := range migrationFiles() {
		text, err := files.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("reading embedded migrations: %w", err)
		}
		rendered, err := render(name, string(text), templateData(schema))
		if err != nil {
			return nil, err
		}
		for _, match := range function.FindAllStringSubmatch(rendered, -1) {
			expected.Functions[match[1]] = match[2]
		}
		if match := table.FindStringSubmatch(rendered); match != nil {
			for line := range strings.Lines(match[1]) {
				if parts := option.FindStringSubmatch(line); parts != nil {
					expected.Options = append(expected.Options, parts[1]+"="+parts[2])
				}
			}
		}
	}
	return expected, nil
}
