package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/operations/command"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

const stableNamesFile = "docs/stable-names.txt"

// bookkeeping matches the columns of events that only serve the relay.
const bookkeeping = `(holds_key|takeovers|due_at|held_at|claimed_at|claim_expires_at|claim_id|term|waits_for|waits_on|wake)`

// mayChange matches the names that the test finds, but that docs/stability.md does not promise.
var mayChange = regexp.MustCompile(strings.Join([]string{
	`^column (` + bookkeeping + `|timeline) `,
	`^json (show |list events\[\]\.)` + bookkeeping + `$`,
	`^function uuid_v7 `,
	`^function enqueue argument \d+ own_table `,
	`^json status (relays\[\]\.report|tuning)\b`,
	// These defaults decide neither where an event goes, nor when it is given up or deleted.
	`^default --(amqp-url|batch-size|confirm-timeout|grace|http-addr|log-format|log-level|scan-interval|wake) `,
}, "|"))

// The test fails if a name in docs/stable-names.txt is gone from the program, or if a new name is neither listed nor matched by mayChange.
// Nothing writes that list, so that a name can leave it only if somebody deletes the line.
func TestStableNames(t *testing.T) {
	t.Parallel()
	env := map[string]string{"DATABASE_URL": stacktest.NewDatabase(t), "AMQP_URL": stacktest.SharedAMQP(t)}
	conn := stacktest.Connect(t, env["DATABASE_URL"])
	if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
		t.Fatal(err)
	}
	found := nameSet{}
	found.addSchema(t, conn)
	found.addCommandLine(t)
	found.addExitCodes(t)
	found.addEndpoints(t)
	found.addLogKeys(t)
	found.addRunningRelay(t, conn, env)
	found.addJSONTypes()
	found.addJSONOfCommands(t, conn, env)

	listed := nameSet{}
	for line := range strings.Lines(readFile(t, stableNamesFile)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			listed[line] = true
		}
	}
	if gone := listed.without(found); len(gone) > 0 {
		t.Errorf("users rely on these names, but they are gone; bring them back (see docs/stability.md):\n%s", strings.Join(gone, "\n"))
	}
	if added := slices.DeleteFunc(found.without(listed), mayChange.MatchString); len(added) > 0 {
		t.Errorf("these names are new; add them to %s if they are to stay, or else to mayChange:\n%s", stableNamesFile, strings.Join(added, "\n"))
	}
}

// nameSet contains lines in the format of docs/stable-names.txt.
type nameSet map[string]bool

func (s nameSet) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

// without returns the sorted names that s has, and others lacks.
func (s nameSet) without(others nameSet) (names []string) {
	for name := range s {
		if !others[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// catalogNames returns the columns of events, the statuses, and the arguments and results of the functions whose names are in $1.
const catalogNames = `
	select format('column %s %s', attname, format_type(coalesce(nullif(typbasetype, 0), atttypid), greatest(atttypmod, typtypmod)))
	from pg_attribute join pg_type t on t.oid = atttypid where attrelid = 'outbox.events'::regclass and attnum > 0
	union all
	select 'status ' || (regexp_matches(pg_get_constraintdef(oid), '''(\w+)''', 'g'))[1] from pg_constraint where contypid = 'outbox.status'::regtype
	union all
	select format('function %s %s', proname, part)
	from pg_proc p cross join lateral (
		select 'returns ' || pg_get_function_result(p.oid)
		union all
		select format('argument %s %s %s', n, proargnames[n], proargtypes[n - 1]::regtype) || case when n > pronargs - pronargdefaults then ' optional' else '' end
		from generate_series(1, pronargs) n) parts (part)
	where pronamespace = 'outbox'::regnamespace and proname = any ($1)`

// addSchema adds the names in a migrated database, and the roles of grants.sql. Only functions that are granted to users count.
func (s nameSet) addSchema(t *testing.T, conn *pgx.Conn) {
	var functions []string
	for _, grant := range sql.Grants() {
		s.add("role %s", grant.Role)
		if grant.Kind == "function" && grant.Role != "outbox_relay" {
			functions = append(functions, grant.Object)
		}
	}
	rows, _ := conn.Query(t.Context(), catalogNames, functions) // CollectRows returns the error
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		s[name] = true
	}
}

// addCommandLine adds the commands, their flags, and the variables, defaults and keys of the settings.
func (s nameSet) addCommandLine(t *testing.T) {
	parser, err := config.NewLoader(os.LookupEnv).Parser(&command.CLI{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range parser.Model.Children {
		s.add("command %s", strings.TrimSuffix(c.Summary(), " [flags]"))
		for _, flag := range c.Flags {
			s.add("flag %s --%s", c.Name, flag.Name)
			if flag.Short != 0 {
				s.add("flag %s -%c", c.Name, flag.Short)
			}
			for _, variable := range flag.Envs {
				s.add("variable %s for --%s", variable, flag.Name)
				if flag.Default != "" {
					s.add("default --%s %s", flag.Name, flag.Default)
				}
			}
		}
	}
	for _, key := range findStrings(t, "internal/config/outboxes.go", `(?s)var entryKeys = .*?}`) {
		s.add("config outboxes[].%s", key)
	}
}

// addExitCodes adds the exit code of a command for each way in which it can end.
func (s nameSet) addExitCodes(t *testing.T) {
	env := map[string]string{"DATABASE_URL": "postgres://127.0.0.1:1/down"}
	for meaning, args := range map[string]string{"done": "version", "failed": "status", "wrong usage": "fly", "wrong setting": "run --lease=x"} {
		code, _, _ := outboxRelay(t, env, "", strings.Fields(args)...)
		s.add("exit %d %s", code, meaning)
	}
}

// addEndpoints adds the HTTP endpoints and their query parameters. It reads the source, because a ServeMux can't list them.
func (s nameSet) addEndpoints(t *testing.T) {
	for _, file := range []string{"internal/operations/api/api.go", "internal/operations/command/monitor.go"} {
		for _, endpoint := range findStrings(t, file, `mux\.Handle\w*\("[A-Z]+ .*?"`) {
			s.add("http %s", endpoint)
		}
	}
	for _, parameter := range findStrings(t, "internal/operations/api/list.go", `(?s)parseQuery\(r, .*?\)`) {
		s.add("http parameter %s", parameter)
	}
	for _, parameter := range findStrings(t, "internal/operations/api/outboxes.go", `q\[.*?\]`) {
		s.add("http parameter %s", parameter)
	}
}

// addLogKeys adds the keys of docs/logs.md, which TestPageOfLogMessages compares with the code. Debug lines do not count.
func (s nameSet) addLogKeys(t *testing.T) {
	for _, line := range readPage(t) {
		if line.level == "debug" {
			continue
		}
		for key := range strings.FieldsSeq(line.keys) {
			s.add("log %s", key)
		}
	}
}

// findStrings returns the string literals in those parts of a Go file that match pattern.
func findStrings(t *testing.T, file, pattern string) (values []string) {
	parts := regexp.MustCompile(pattern).FindAllString(readFile(t, file), -1)
	for _, match := range regexp.MustCompile(`"(.*?)"`).FindAllStringSubmatch(strings.Join(parts, "\n"), -1) {
		values = append(values, match[1])
	}
	return values
}

func readFile(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
