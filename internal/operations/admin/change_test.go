package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

// errorTexts returns the error of each result, or "done" if the event was changed.
func errorTexts(results []ChangeResult) []string {
	list := make([]string, len(results))
	for i, r := range results {
		list[i] = r.Error
		if r.Changed {
			list[i] = "done"
		}
	}
	return list
}

func (b *bench) redeliver(s Selection, options ChangeOptions) (results []ChangeResult) {
	b.tb.Helper()
	if err := b.Redeliver(b.tb.Context(), s, options, func(r []ChangeResult) { results = append(results, r...) }); err != nil {
		b.tb.Fatal(err)
	}
	return results
}

func TestWhatCanBeDoneWithEachStatus(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const sending, missing = "it is PUBLISHING: a relay is sending it, wait for the outcome", "there is no such event"
	b.check(b.sql.Redeliver, map[event.Status]string{
		event.Pending: "it is PENDING: it will be sent by itself", event.Publishing: sending, event.Published: "done",
		event.Failed: "done", event.Dead: "done", event.Discarded: "it is DISCARDED, and that is final", "": missing,
	})
	b.check(b.sql.Discard, map[event.Status]string{
		event.Pending: "done", event.Publishing: sending, event.Published: "it is PUBLISHED: RabbitMQ has it",
		event.Failed: "done", event.Dead: "done", event.Discarded: "it is DISCARDED already", "": missing,
	})
}

// If the database refuses to change an event, the others are changed nevertheless.
func TestRefusedEventKeepsBackNoOthers(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	ids := []uuid.UUID{b.event("DEAD"), b.event("DEAD"), b.event("DEAD")}
	b.exec(`create function refuse() returns trigger language plpgsql as $$ begin raise 'no'; end $$`)
	b.exec(fmt.Sprintf("create trigger refuse after update on events for each row when (new.id = '%s') execute function refuse()", ids[1]))
	check := func(results []ChangeResult) {
		t.Helper()
		if len(results) != 3 {
			t.Fatalf("%+v, want three results", results)
		}
		for _, r := range results {
			if r.Changed != (r.ID != ids[1]) || !r.Changed && !strings.Contains(r.Error, "the database refuses to change it: ") {
				t.Errorf("%+v", r)
			}
		}
	}
	s, options := Selection{IDs: ids}, ChangeOptions{Reason: "why"}
	check(b.redeliver(s, options))
	var results []ChangeResult
	if err := b.Discard(t.Context(), s, options, func(r []ChangeResult) { results = append(results, r...) }); err != nil {
		t.Fatal(err)
	}
	check(results)
}

func TestEventThatWaitsForEverCanBeSent(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PENDING", "available_at", "'infinity'")
	if got := errorTexts(b.redeliver(Selection{IDs: []uuid.UUID{id}}, ChangeOptions{Reason: "now"})); got[0] != "done" {
		t.Error(got)
	}
	if !one[bool](b, "select available_at <= clock_timestamp() from events") {
		t.Error("it still waits")
	}
}

// check runs an action for one event of each status.
func (b *bench) check(statement string, want map[event.Status]string) {
	b.tb.Helper()
	statuses := slices.Sorted(maps.Keys(want))
	ids := make([]uuid.UUID, len(statuses))
	for i, status := range statuses {
		if ids[i] = uuid.New(); status != "" {
			ids[i] = b.event(string(status))
		}
	}
	args := pgx.StrictNamedArgs{"reason": "why", "os_user": nil, "statuses": nil}
	if statement == b.sql.Redeliver {
		args["rate"], args["queue"] = nil, nil
		args["bulk"] = false
	}
	err := b.changeBatch(b.tb.Context(), "trying", statement, ids, args, func(results []ChangeResult) {
		for i, got := range errorTexts(results) {
			if got != want[statuses[i]] || results[i].ID != ids[i] {
				b.tb.Errorf("%s: %s", statuses[i], got)
			}
		}
	})
	if err != nil {
		b.tb.Error(err)
	}
}

func TestRedeliveredEventStartsAnewAndSaysWho(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dead := b.event("DEAD", "attempts", "20", "takeovers", "2", "last_error", "'no queue'",
		"timeline", `'[{"n": 7, "at": "2026-01-01T00:00:00Z", "outcome": "returned"}]'`)
	sent := b.event("PUBLISHED", "claim_id", "gen_random_uuid()")
	listener := b.connect()
	if _, err := listener.Exec(t.Context(), "listen outbox_relay"); err != nil {
		t.Fatal(err)
	}
	results := b.redeliver(Selection{IDs: []uuid.UUID{dead, sent}}, ChangeOptions{Reason: "queue bound", OSUser: "ann"})
	if got := errorTexts(results); !slices.Equal(got, []string{"done", "done"}) {
		t.Errorf("%v", got)
	}
	if n, err := listener.WaitForNotification(t.Context()); err != nil || n.Payload != `o"ut'box` {
		t.Errorf("the notification: %v, %v", n, err)
	}
	for _, id := range []uuid.UUID{dead, sent} {
		got := one[string](b, `select concat_ws(' ', status, attempts, takeovers, redeliveries, published_at, claim_id,
			available_at > created_at and available_at <= clock_timestamp()) from events where id = $1`, id)
		if got != "PENDING 0 0 1 t" {
			t.Errorf("%s", got)
		}
	}
	d, err := b.Show(t.Context(), dead, MaxServedPayload)
	if err != nil {
		t.Fatal(err)
	}
	if d.DroppedEntries != 6 || len(d.Timeline) != 2 {
		t.Fatalf("timeline: %d dropped, %+v", d.DroppedEntries, d.Timeline)
	}
	if e := d.Timeline[1]; e.Number != 8 || e.Outcome != "redelivered" || e.By != "postgres" || e.OSUser != "ann" || e.Text != "queue bound" {
		t.Errorf("entry %+v", e)
	}
	audit := one[string](b, "select concat_ws(' ', action, db_user, os_user, reason, cardinality(event_ids), event_ids[1]) from audit")
	if audit != "redeliver postgres ann queue bound 2 "+dead.String() {
		t.Errorf("audit: %s", audit)
	}
	b.redeliver(Selection{IDs: []uuid.UUID{dead}}, ChangeOptions{Reason: "again"})
	if n := one[int](b, "select count(*) from audit"); n != 1 {
		t.Errorf("%d audit rows, want none for what was refused", n)
	}
}

func TestRateSpreadsEventsInTheirOrder(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	ids := make([]uuid.UUID, 5)
	for i := range ids {
		ids[i] = b.event("DEAD")
	}
	slices.Reverse(ids)
	begin := time.Now()
	var steps []time.Duration // when each step was done
	err := b.Redeliver(t.Context(), Selection{IDs: ids}, ChangeOptions{Reason: "why", Rate: 4}, func([]ChangeResult) {
		steps = append(steps, time.Since(begin))
	})
	if err != nil || len(steps) != 2 || steps[1] < 990*time.Millisecond {
		t.Fatalf("the steps were done after %s, %v; want two, and a second between them", steps, err)
	}
	want := uuidTexts(ids)
	if steps[0] > 200*time.Millisecond { // the second step does not wait longer for a slow first one, so its event may be due too early
		want = want[:4]
	}
	order := one[[]string](b, "select array_agg(id::text order by available_at) from events where id::text = any ($1)", want)
	if !slices.Equal(order, want) {
		t.Errorf("due in the order %v, want %v", order, want)
	}
	spread := one[float64](b, `select extract(epoch from max(available_at) - min(available_at))::float8
		from events where id::text = any ($1)`, want[:4])
	if spread < 0.7499 || spread > 0.80+steps[0].Seconds() { // a busy machine takes longer for a step
		t.Errorf("the first step's events are spread over %f s, want 0.75", spread)
	}
}

func TestReasonIsRequired(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("DEAD")
	s := Selection{IDs: []uuid.UUID{id}}
	nothing := func([]ChangeResult) { t.Error("something was done") }
	for name, err := range map[string]error{
		"redeliver": b.Redeliver(t.Context(), s, ChangeOptions{}, nothing),
		"discard":   b.Discard(t.Context(), s, ChangeOptions{}, nothing),
	} {
		if err == nil || !strings.Contains(err.Error(), "say why") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The preview lists only the largest groups, but its totals include all events.
func TestPreviewCountsAllTypes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'order', n::text, 'order.' || n, '{}', 'DEAD', 'operator' from generate_series(1, 1100) n`)
	selection, err := b.Select(t.Context(), FilterParams{Status: []string{"DEAD"}}, false)
	if err != nil {
		t.Fatal(err)
	}
	p, err := b.Preview(t.Context(), selection, false, "")
	if err != nil || p.Count != 1100 || len(p.Groups) != batchSize || p.Oldest == nil || p.Newest == nil {
		t.Errorf("%d events in %d groups, from %v to %v, %v", p.Count, len(p.Groups), p.Oldest, p.Newest, err)
	}
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	preview := func(ids ...uuid.UUID) string {
		t.Helper()
		p, err := b.Preview(t.Context(), Selection{IDs: ids}, true, "")
		if err != nil || p.Count != int64(len(ids)) {
			t.Fatalf("%+v, %v", p, err)
		}
		return fmt.Sprint(p.Warnings)
	}
	old := b.event("DEAD", "last_error", "'sent, but no confirm came'", "created_at", "now() - interval '1 day'")
	newer := b.event("PENDING")
	b.event("PUBLISHED", "aggregate_id", "'other'")
	if got := preview(old); got != "[]" {
		t.Errorf("nothing is wrong: %s", got)
	}
	if got := preview(old, newer); !strings.Contains(got, "1 of type") || !strings.Contains(got, "would stay as they are: PENDING") {
		t.Errorf("one can't be sent again: %s", got)
	}
	b.exec("update events set status = 'PUBLISHED', published_at = now() where id = $1", newer)
	if got := preview(old); !strings.Contains(got, "1 of them are older than an event of the same aggregate that is PUBLISHED") {
		t.Errorf("a newer one is published: %s", got)
	}
	if got := preview(newer); !strings.Contains(got, "inbox table here is empty") {
		t.Errorf("it is published: %s", got)
	}
	b.exec("insert into inbox (consumer, event_id) values ('c', gen_random_uuid())")
	if got := preview(old); !strings.Contains(got, "1 of them are older than the oldest row of the inbox table") {
		t.Errorf("the inbox may have forgotten it: %s", got)
	}
	b.exec("update inbox set processed_at = now() - interval '30 days'")
	if got := preview(newer); got != "[]" {
		t.Errorf("the inbox goes back far enough: %s", got)
	}
	b.exec("insert into inbox (consumer, event_id) values ('d', gen_random_uuid())")
	if got := preview(newer); !strings.Contains(got, "for some consumer") {
		t.Errorf("a consumer with a shorter retention may have forgotten it: %s", got)
	}
}

func TestRedeliveryToOneQueue(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PUBLISHED")
	s := Selection{IDs: []uuid.UUID{id}}
	preview := func(queue, want string) {
		t.Helper()
		p, err := b.Preview(t.Context(), s, true, queue)
		if err != nil || !strings.Contains(fmt.Sprint(p.Warnings), want) {
			t.Errorf("%+v, %v; want a warning with %q", p, err, want)
		}
	}
	preview("billing", `if RabbitMQ has no queue "billing", the events will fail`)
	b.redeliver(s, ChangeOptions{Reason: "queue was unbound", Queue: "billing"})
	list, err := b.List(t.Context(), Filter{}, PageRequest{Limit: 1})
	if err != nil || *list.Events[0].Queue != "billing" {
		t.Errorf("%+v, %v", list, err)
	}
	b.exec("update events set status = 'FAILED', waits_for = 'time', available_at = now() + interval '1 hour'")
	preview("", `1 of them were redelivered only to one queue, such as "billing", and have not reached it`)
	d, err := b.Show(t.Context(), id, MaxServedPayload)
	if err != nil || d.Timeline[0].Queue != "billing" || !strings.Contains(d.WhatNext, "outbox-relay redeliver --queue=billing "+id.String()) {
		t.Errorf("%+v, %v", d, err)
	}
	b.redeliver(s, ChangeOptions{Reason: "other queues need it, too"})
	if queues := one[string](b, "select concat_ws(' ', count(redeliver_to_queue), (select string_agg(coalesce(queue, 'all'), ' ' order by id) from audit)) from events"); queues != "0 billing all" {
		t.Errorf("after a redelivery to all queues: %s", queues)
	}
	for _, name := range []string{"", strings.Repeat("q", 256)} {
		_, err := b.conn.Exec(t.Context(), "select redeliver(array[$1::uuid], 'why', queue => $2)", id.String(), name)
		if err == nil || !strings.Contains(err.Error(), "the name of a queue has 1 to 255 bytes") {
			t.Errorf("a queue with a name of %d bytes: %v", len(name), err)
		}
	}
}

func TestVeryLowRate(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	changed := 0
	err := b.Redeliver(ctx, Selection{IDs: []uuid.UUID{b.event("DEAD"), b.event("DEAD")}}, ChangeOptions{Reason: "why", Rate: 1e-300},
		func(results []ChangeResult) {
			changed += len(results)
			cancel()
		})
	if changed != 1 || !errors.Is(err, errStopped) {
		t.Errorf("%d events changed, %v; want 1 event, and then a wait", changed, err)
	}
}
