package scanner

import (
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// The plans must use the same indexes whether statistics are missing, outdated or current.
func TestPlansWalkTheirIndexesOnly(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.exec("alter table outbox.events set (autovacuum_enabled = off)")
	t.Run("empty", func(t *testing.T) { checkPlans(t, table) })
	table.insert(10)
	table.exec("analyze outbox.events")
	t.Run("a few, analyzed", func(t *testing.T) { checkPlans(t, table) }) // PostgreSQL keeps these plans when many events follow
	table.insert(50_000)
	t.Run("new, never analyzed", func(t *testing.T) { checkPlans(t, table) })
	table.exec("analyze outbox.events")
	t.Run("all pending", func(t *testing.T) { checkPlans(t, table) })
	table.exec(`update outbox.events set
		status = case when sequence < 49500 then 'PUBLISHED' when sequence % 3 = 0 then 'FAILED' else 'PUBLISHING' end,
		published_at = case when sequence < 49500 then now() end,
		finished_at = case when sequence < 49500 then now() end,
		waits_for = case when sequence < 49500 then 'nothing' when sequence % 3 = 0 then 'time' else 'relay' end,
		available_at = case when sequence % 3 = 0 then created_at + interval '1 minute' else available_at end`)
	t.Run("statistics of an hour ago", func(t *testing.T) { checkPlans(t, table) })
	table.exec("vacuum analyze outbox.events")
	t.Run("most published", func(t *testing.T) { checkPlans(t, table) })
	table.insert(20_000, "waits_for", "'key'", "waits_on", "'hot'", "ordering_key", "'hot'", "holds_key", "true")
	table.exec("analyze outbox.events")
	t.Run("many held", func(t *testing.T) { checkPlans(t, table) })
	table.insert(20_000, "waits_for", "'destination'", "waits_on", "'test.event'")
	table.insert(20_000, "bulk", "true", "ordering_key", "n")
	table.exec("analyze outbox.events")
	t.Run("many wait", func(t *testing.T) { checkPlans(t, table) })
}

func checkPlans(t *testing.T, table *table) {
	statements := sql.ForRelay("outbox")
	config, err := pgx.ParseConfig(table.url)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range sessionSettings {
		config.RuntimeParams[name] = value
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	for name, text := range statementsByName(statements) {
		var used []string
		for _, problem := range problems(explain(t, conn, text), &used) {
			if name != "Gauges" || !strings.HasPrefix(problem, "walks all of ") { // gauges.sql has a limit, so it may read a whole index
				t.Errorf("%s: %s", name, problem)
			}
		}
		slices.Sort(used)
		if got := strings.Join(used, " "); got != wantedIndexes[name] && name != "Gauges" {
			t.Errorf("%s uses the indexes %q, want %q", name, got, wantedIndexes[name])
		}
	}
}

// wantedIndexes lists the index of each search in a statement, without "events_".
var wantedIndexes = map[string]string{
	"Claim new":     "by_key due new",
	"Claim lane":    "by_key due due new",
	"Claim gates":   "by_key due new parked",
	"Claim keys":    "by_key by_key due new",
	"Claim ids":     "by_key due pkey",
	"ShortClaim":    "by_key due new",
	"Mark":          "pkey pkey",
	"MarkPublished": "pkey",
	"Scan":          "due new parked",
	"CountBacklog":  "due new parked",
	"FindParked":    "by_key parked",
	"CountDead":     "parked parked",
	"CountHeld":     "by_key parked parked parked",
	"FindPrunable":  "finished",
	"Prune":         "pkey",
}

// statementsByName returns the texts of all statements, with numbered parameters.
func statementsByName(statements *sql.Statements) map[string]string {
	texts := map[string]string{}
	for field, value := range reflect.ValueOf(*statements).Fields() {
		if value.Kind() == reflect.String {
			texts[field.Name] = value.String()
		}
	}
	for search, text := range statements.Claim {
		texts["Claim "+search] = text
	}
	for name, text := range texts {
		texts[name], _, _ = pgx.NamedArgs{}.RewriteQuery(context.Background(), nil, text, nil)
	}
	return texts
}

type plan struct {
	NodeType  string `json:"Node Type"`
	Relation  string `json:"Relation Name"`
	Index     string `json:"Index Name"`
	IndexCond string `json:"Index Cond"`
	Plans     []plan
}

// explain returns the generic plan, which is used for every execution because of the setting force_generic_plan.
func explain(t *testing.T, conn *pgx.Conn, statement string) plan {
	t.Helper()
	description, err := conn.Prepare(t.Context(), "described", statement)
	if err == nil {
		_, err = conn.Exec(t.Context(), "prepare p as "+statement, pgx.QueryExecModeSimpleProtocol)
	}
	if err != nil {
		t.Fatal(err)
	}
	nulls := strings.TrimSuffix(strings.Repeat("null, ", len(description.ParamOIDs)), ", ")
	var answer []byte
	if nulls != "" {
		nulls = "(" + nulls + ")"
	}
	err = conn.QueryRow(t.Context(), "explain (format json) execute p"+nulls, pgx.QueryExecModeSimpleProtocol).Scan(&answer)
	if err != nil {
		t.Fatal(err)
	}
	var plans []struct{ Plan plan }
	if err := json.Unmarshal(answer, &plans); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(t.Context(), "deallocate all"); err != nil {
		t.Fatal(err)
	}
	if err := conn.DeallocateAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	return plans[0].Plan
}

// problems describes the nodes that read more of the table than necessary, and adds the table's indexes to used.
func problems(p plan, used *[]string) (found []string) {
	harmless := []string{"ModifyTable", "Index Scan", "Index Only Scan", "Tid Scan"}
	switch {
	case p.Relation == "events" && !slices.Contains(harmless, p.NodeType):
		found = append(found, p.NodeType+" of the table")
	case p.Relation == "events" && p.Index != "" && p.IndexCond == "" && p.Index != "events_new": // a scan reads this one from its start
		found = append(found, "walks all of "+p.Index)
	case p.NodeType == "Hash Join" || p.NodeType == "Merge Join":
		found = append(found, p.NodeType)
	case p.NodeType == "Sort" && p.Plans[0].Relation == "events" && p.Plans[0].Index != "events_pkey":
		found = append(found, "sorts all that it finds in "+p.Plans[0].Index)
	}
	if name, ok := strings.CutPrefix(p.Index, "events_"); ok {
		*used = append(*used, name)
	}
	for _, below := range p.Plans {
		found = append(found, problems(below, used)...)
	}
	return found
}
