package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
)

func (b *bench) show(id uuid.UUID) *Detail {
	b.tb.Helper()
	d, err := b.Show(b.tb.Context(), id, MaxServedPayload)
	if err != nil {
		b.tb.Fatal(err)
	}
	return d
}

// describeConsumers returns the state of each consumer of an event.
func describeConsumers(d *Detail) string {
	var states []string
	for _, c := range d.Consumers {
		states = append(states, c.Consumer+": "+c.Describe())
	}
	return strings.Join(states, "; ")
}

func TestShowFollowsAnEventToItsConsumers(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED")
	b.exec("select first_seen('audit', gen_random_uuid()), give_up('billing', gen_random_uuid(), 'another event')")
	const publish = "update events set status = 'PUBLISHED', published_at = now()"
	for _, step := range []struct{ statement, consumers, next string }{
		{"select", "", "the relay does nothing more"},
		{"select first_seen('stock', $id)", "stock: handled", "the relay does nothing more"},
		{"select count_failure('billing', $id, 'no total')", "billing: failing, 1 attempt so far; stock: handled", `"billing" is failing`},
		{
			"select count_failure('billing', $id, 'no total'); select give_up('billing', $id, 'no total', 'invoices')",
			"billing: given up after 2 attempts; stock: handled",
			`but given up by consumer "billing" [fix consumer "billing", then: outbox-relay redeliver `,
		},
		{
			"select redeliver(array[$id], 'why', queue => 'parcels'); " + publish,
			"billing: given up after 2 attempts; stock: handled", " --queue=invoices ",
		},
		{
			"select redeliver(array[$id], 'why', queue => 'invoices'); " + publish,
			"billing: given up after 2 attempts, and redelivered since; stock: handled", "has not handled the redelivery yet",
		},
		{"select give_up('billing', $id, 'again', '$(reboot)')", "billing: given up after 2 attempts; stock: handled", " --queue=QUEUE "},
		{"select first_seen('billing', $id)", "billing: handled; stock: handled", "the relay does nothing more"},
	} {
		b.exec(strings.ReplaceAll(step.statement, "$id", "'"+id.String()+"'::uuid"))
		d := b.show(id)
		if describeConsumers(d) != step.consumers || !strings.Contains(whatNext(d), step.next) || !strings.Contains(d.ConsumersNote, "give_up") {
			t.Errorf("after %s:\n%s\n%s\n%s", step.statement, describeConsumers(d), whatNext(d), d.ConsumersNote)
		}
	}
}

func TestShowIsSmallWhateverConsumersWrite(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED")
	const maxConsumers = 1000 // see sql/fragment/consumer_names.sql
	b.exec("insert into inbox select n, $1, 'infinity' from generate_series(1, 2 * $2) n", id, maxConsumers)
	b.exec("insert into inbox_failures values (repeat('c', 50000), $1, 1, '-infinity', repeat('e', 1000000), true, repeat('q', 1000000))", id)
	if text, err := json.Marshal(b.show(id)); err != nil || len(text) > 100*maxConsumers {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}

func TestInboxThatCanNotBeReadStopsOnlyWhatNeedsIt(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED")
	check := func(cause string) error {
		t.Helper()
		if d := b.show(id); d.Consumers != nil || !strings.Contains(d.ConsumersNote, cause) {
			t.Errorf("show: %v, %s", d.Consumers, d.ConsumersNote)
		}
		if ids := b.all(FilterParams{}, true); len(ids) != 1 {
			t.Errorf("list: %v", ids)
		}
		_, err := b.List(t.Context(), FilterParams{GivenUpBy: "billing"}, PageRequest{Limit: 1})
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("list of given-up events: %v", err)
		}
		return err
	}

	consumer := b.connect()
	if _, err := consumer.Exec(t.Context(), `begin; lock table "o""ut'box".inbox_failures`); err != nil {
		t.Fatal(err)
	}
	if _, isLocked := errors.AsType[*LockError](check("inbox_failures is locked by pid")); !isLocked {
		t.Error("the error is no LockError")
	}
	if _, err := consumer.Exec(t.Context(), "rollback"); err != nil {
		t.Fatal(err)
	}

	b.exec(`grant usage on schema "o""ut'box" to pg_monitor; grant select on sequence heartbeat to pg_monitor;
		grant select on events, schema_version, audit, inbox, relays, owner, pauses to pg_monitor; set role pg_monitor`) // as for version 1
	_ = check("outbox-relay migrate --grants")
}

func TestEventsThatAConsumerHasGivenUpAreSelectedInTheirOrder(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var ids []uuid.UUID
	for n := range 8 { // the ids have the opposite order of the events
		ids = append(ids, b.event("PUBLISHED", "id", fmt.Sprintf("'%d0000000-0000-4000-8000-000000000000'", 9-n), "aggregate_id", fmt.Sprint(n)))
	}
	b.exec("select give_up('billing', id, 'why') from unnest($1::uuid[]) id", append([]uuid.UUID{uuid.New()}, ids[:5]...))
	b.exec("select first_seen('stock', $1), first_seen('billing', $2), count_failure('billing', $3, 'again')", ids[0], ids[3], ids[4])
	b.exec("select give_up('stock', $1, 'why'), count_failure('billing', $2, 'why')", ids[5], ids[6])
	b.exec("update events set status = 'DEAD', published_at = null where id = $1", ids[1])
	for _, test := range []struct {
		filter FilterParams
		want   []uuid.UUID
	}{
		{FilterParams{GivenUpBy: "billing"}, ids[:3]},
		{FilterParams{GivenUpBy: "billing", Status: []string{"DEAD"}}, ids[1:2]},
		{FilterParams{GivenUpBy: "billing", AggregateID: "2", PublishedSince: "1h"}, ids[2:3]},
		{FilterParams{GivenUpBy: "stock"}, ids[5:6]},
		{FilterParams{GivenUpBy: "nobody"}, nil},
	} {
		if got := b.all(test.filter, true); !slices.Equal(got, test.want) {
			t.Errorf("%+v: %v, want %v", test.filter, got, test.want)
		}
	}
	p := b.preview(byFilter("redeliver", FilterParams{GivenUpBy: "billing"}))
	if !slices.Equal(p.IDs, uuid.UUIDs(ids[:3]).Strings()) || !slices.Contains(p.Warnings, GivenUpNote) {
		t.Errorf("%+v", p)
	}

	// Preview keeps the filter instead of the ids if very many events match.
	many := &Preview{Selection: Selection{Filter: FilterParams{GivenUpBy: "billing"}}}
	if err := b.countSelected(t.Context(), many); err != nil || many.Count != 3 {
		t.Errorf("%d events, %v", many.Count, err)
	}
	if r := b.applyTo(byFilter("redeliver", many.Filter), many.Selection, nil); r.Changed != 3 || r.Unchanged != 0 {
		t.Errorf("%+v", r)
	}
}

func TestListOfGivenUpEventsReadsNoOthers(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select 'a', '1', 't', '{}', 'PUBLISHED', now() from generate_series(1, 3000);
		select case when sequence <= 100 then give_up('billing', id, 'why')::text else first_seen('billing', id)::text end from events;
		analyze events, inbox, inbox_failures`)
	const reads = "select sum(seq_tup_read + idx_tup_fetch) from pg_stat_xact_user_tables where relname in ('events', 'inbox')"
	b.exec("begin") // the statistics are those of the transaction
	before := one[int](b, reads)
	list, err := b.List(t.Context(), FilterParams{GivenUpBy: "billing"}, PageRequest{Limit: 10})
	if err != nil {
		t.Fatal(err)
	}
	b.show(list.Events[0].ID)
	if n := one[int](b, reads) - before; n > 200 {
		t.Errorf("read %d rows", n)
	}
}
