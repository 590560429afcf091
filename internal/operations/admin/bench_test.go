package admin

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// BenchmarkFiveMillion reads a table of 5,000,000 events from the last three days. Nearly all are PUBLISHED, 20,000 wait, and 8,000 have
// failed. It takes some minutes and 3 GB:
//
//	bin/with-servers go test -run '^$' -bench FiveMillion -benchtime 10x ./internal/operations/admin/
func BenchmarkFiveMillion(b *testing.B) {
	table := newBench(b)
	table.exec(`insert into events (id, created_at, available_at, aggregate_type, aggregate_id, event_type, payload,
			status, waits_for, finished_at, published_at, last_error, timeline)
		select ('0' || to_hex((extract(epoch from t) * 1000)::bigint) || '7' || substr(gen_random_uuid()::text, 16))::uuid, t,
			case when kind = 'FAILED' then now() + interval '1 hour' else t end,
			'order', (n % 100000)::text, 'order.' || n % 10, json_build_object('number', n, 'text', repeat('x', 50)),
			kind, case kind when 'PENDING' then 'relay' when 'FAILED' then 'time' when 'DEAD' then 'operator' else 'nothing' end,
			case when kind in ('PUBLISHED', 'DISCARDED') then t + interval '2 ms' end, case when kind = 'PUBLISHED' then t + interval '2 ms' end,
			case when kind in ('FAILED', 'DEAD') then 'no queue is bound to exchange "outbox" with routing key "order"' end,
			case when kind in ('FAILED', 'DEAD')
			     then jsonb_build_array(jsonb_build_object('n', 1, 'at', t, 'outcome', 'returned')) end
		from (select n, now() - (5000000 - n) * interval '0.0518 s' as t,
			case when n > 4980000 then 'PENDING' when n % 1000 = 1 then 'DEAD' when n % 2000 = 2 then 'FAILED'
			     when n % 10000 = 3 then 'DISCARDED' else 'PUBLISHED' end as kind
			from generate_series(1, 5000000) n) made`)
	table.exec("vacuum analyze events")
	last, err := table.List(b.Context(), FilterParams{}, PageRequest{Limit: 1})
	if err != nil {
		b.Fatal(err)
	}
	dead := withStatus(event.Dead)
	with := func(f FilterParams, change func(*FilterParams)) FilterParams {
		change(&f)
		return f
	}
	lists := []struct {
		name   string
		filter FilterParams
	}{
		{"all", FilterParams{}},
		{"pending", withStatus(event.Pending)},
		{"publishing", withStatus(event.Publishing)},
		{"published", withStatus(event.Published)},
		{"failed", withStatus(event.Failed)},
		{"dead", dead},
		{"discarded", withStatus(event.Discarded)},
		{"type", FilterParams{EventType: "order.3"}},
		{"aggregate", FilterParams{AggregateType: "order", AggregateID: "77"}},
		{"aggregate-in-the-last-hour", FilterParams{AggregateID: "77", Since: "1h"}},
		{"dead-aggregate", with(dead, func(f *FilterParams) { f.AggregateID = "1" })},
		{"dead-outcome", with(dead, func(f *FilterParams) { f.Outcome = "returned" })},
		{"dead-error", with(dead, func(f *FilterParams) { f.Error = "queue" })},
		{"dead-error-of-none", with(dead, func(f *FilterParams) { f.Error = "nothing like it" })},
		{"error", FilterParams{Error: "queue"}},
		{"error-of-none", FilterParams{Error: "nothing like it"}},
		{"since-an-hour", FilterParams{Since: "1h"}},
		{"until-two-days-ago", FilterParams{Until: "48h"}},
		{"between", FilterParams{Since: "48h", Until: "47h", EventType: "order.3"}},
		{"dead-until-two-days-ago", with(dead, func(f *FilterParams) { f.Until = "48h" })},
	}
	measure := func(name string, do func() error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := do(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	for _, l := range lists {
		measure("list/"+l.name, func() error {
			_, err := table.List(b.Context(), l.filter, PageRequest{Limit: 50})
			return err
		})
	}
	measure("show", func() error {
		_, err := table.Show(b.Context(), last.Events[0].ID, MaxServedPayload)
		return err
	})
	measure("status", func() error {
		_, err := ReadStatus(b.Context(), table.conn, table.schema)
		return err
	})
	relay := table.relay()
	measure("scrape", func() error {
		_, err := relay.ReadGauges(b.Context())
		return err
	})
	preview := func(name string, c *Change) {
		measure("dry-run/"+name, func() error {
			_, err := table.Preview(b.Context(), c)
			return err
		})
	}
	preview("one", byIDs("redeliver", last.Events[0].ID))
	preview("dead", byFilter("redeliver", dead))
	preview("dead-in-the-last-day", byFilter("redeliver", with(dead, func(f *FilterParams) { f.Since = "24h" })))
	preview("published-in-the-last-hour", byFilter("redeliver", FilterParams{Status: []string{"PUBLISHED"}, Since: "1h"}))
}
