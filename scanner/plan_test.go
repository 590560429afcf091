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
}

func checkPlans(t *testing.T, table *table) {
	statements, err := sql.ForRelay("outbox")
	if err != nil {
		t.Fatal(err)
	}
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
	all := reflect.ValueOf(*statements)
	for i := range all.NumField() {
		name := all.Type().Field(i).Name
		counts := name == "Gauges" // gauges.sql has a limit, so it may read a whole index
		for _, problem := range problems(explain(t, conn, all.Field(i).String()), "") {
			if !counts || !strings.HasPrefix(problem, "walks all of ") {
				t.Errorf("%s: %s", name, problem)
			}
		}
	}
}

type plan struct {
	NodeType  string `json:"Node Type"`
	Relation  string `json:"Relation Name"`
	Subplan   string `json:"Subplan Name"`
	Index     string `json:"Index Name"`
	IndexCond string `json:"Index Cond"`
	Plans     []plan
}

// explain returns the generic plan, which is used for every execution because of the setting force_generic_plan.
func explain(t *testing.T, conn *pgx.Conn, statement string) plan {
	t.Helper()
	statement, _, _ = pgx.NamedArgs{}.RewriteQuery(t.Context(), conn, statement, nil)
	description, err := conn.Prepare(t.Context(), "described", statement)
	if err == nil {
		_, err = conn.Exec(t.Context(), "prepare p as "+statement, pgx.QueryExecModeSimpleProtocol)
	}
	if err != nil {
		t.Fatal(err)
	}
	nulls := strings.TrimSuffix(strings.Repeat("null, ", len(description.ParamOIDs)), ", ")
	var answer []byte
	err = conn.QueryRow(t.Context(), "explain (format json) execute p("+nulls+")", pgx.QueryExecModeSimpleProtocol).Scan(&answer)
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

// problems returns descriptions of the nodes that read more of the table than necessary.
func problems(p plan, subplan string) (found []string) {
	if p.Subplan != "" {
		subplan = p.Subplan
	}
	harmless := []string{"ModifyTable", "Index Scan", "Index Only Scan", "Tid Scan", "Tid Range Scan"}
	switch {
	case p.Relation == "events" && !slices.Contains(harmless, p.NodeType):
		found = append(found, p.NodeType+" of the table in "+subplan)
	case p.Relation == "events" && p.Index != "" && p.IndexCond == "":
		found = append(found, "walks all of "+p.Index+" in "+subplan)
	case p.NodeType == "Hash Join" || p.NodeType == "Merge Join":
		found = append(found, p.NodeType+" in "+subplan)
	case strings.Contains(p.NodeType, "Sort") && slices.Contains([]string{"CTE candidates"}, subplan):
		found = append(found, "sorts the backlog in "+subplan)
	}
	for _, below := range p.Plans {
		found = append(found, problems(below, subplan)...)
	}
	return found
}
