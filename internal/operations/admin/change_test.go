package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// byIDs returns a valid change of these events.
func byIDs(action string, ids ...uuid.UUID) *Change {
	return &Change{Request: Request{Action: action, Reason: "why"}, IDs: uuid.UUIDs(ids).Strings()}
}

// byFilter returns a valid change of the events that match f.
func byFilter(action string, f FilterParams) *Change {
	return &Change{Request: Request{Action: action, Reason: "why"}, Filter: f}
}

func withStatus(statuses ...event.Status) (f FilterParams) {
	for _, s := range statuses {
		f.Status = append(f.Status, string(s))
	}
	return f
}

func (b *bench) preview(c *Change) *Preview {
	b.tb.Helper()
	p, err := b.Preview(b.tb.Context(), c)
	if err != nil {
		b.tb.Fatal(err)
	}
	return p
}

// applyTo applies the change to a selection, and calls afterBatch, which may be nil, after each transaction.
func (b *bench) applyTo(c *Change, s Selection, afterBatch func()) Result {
	b.tb.Helper()
	r, err := b.Apply(b.tb.Context(), c, s, func(Result) {
		if afterBatch != nil {
			afterBatch()
		}
	})
	if err != nil {
		b.tb.Fatal(err)
	}
	return r
}

// apply applies a change by ids. It returns the remark for each event, or "done" if it was changed.
func (b *bench) apply(c *Change) []string {
	b.tb.Helper()
	r := b.applyTo(c, b.preview(c).Selection, nil)
	if r.Done() != int64(len(c.IDs)) {
		b.tb.Errorf("%+v, want a result for each of %d events", r, len(c.IDs))
	}
	texts := slices.Repeat([]string{"done"}, len(c.IDs))
	for _, remark := range r.Remarks {
		texts[slices.Index(c.IDs, remark.ID.String())] = remark.Error
	}
	return texts
}

func TestWhatCanBeDoneWithEachStatus(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const sending, missing = "it is PUBLISHING: a relay is sending it, wait for the outcome", "there is no such event"
	b.check("redeliver", map[event.Status]string{
		event.Pending: "it is PENDING: it will be sent by itself", event.Publishing: sending, event.Published: "done",
		event.Failed: "done", event.Dead: "done", event.Discarded: "it is DISCARDED, and that is final", "": missing,
	})
	b.check("discard", map[event.Status]string{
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
	for _, action := range []string{"redeliver", "discard"} {
		if got := b.apply(byIDs(action, ids...)); got[0] != "done" || !strings.Contains(got[1], "the database refuses to change it: ") || got[2] != "done" {
			t.Errorf("%s: %q", action, got)
		}
	}
}

func TestEventThatWaitsForEverCanBeSent(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("PENDING", "available_at", "'infinity'")
	if got := b.apply(byIDs("redeliver", id)); got[0] != "done" {
		t.Error(got)
	}
	if !one[bool](b, "select available_at <= clock_timestamp() from events") {
		t.Error("it still waits")
	}
}

// check runs an action for one event of each status.
func (b *bench) check(action string, want map[event.Status]string) {
	b.tb.Helper()
	statuses := slices.Sorted(maps.Keys(want))
	ids := make([]uuid.UUID, len(statuses))
	for i, status := range statuses {
		if ids[i] = uuid.New(); status != "" {
			ids[i] = b.event(string(status))
		}
	}
	for i, got := range b.apply(byIDs(action, ids...)) {
		if got != want[statuses[i]] {
			b.tb.Errorf("%s: %s", statuses[i], got)
		}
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
	change := byIDs("redeliver", dead, sent)
	change.Reason, change.By = "queue bound", "ann"
	if got := b.apply(change); !slices.Equal(got, []string{"done", "done"}) {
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
	audit := one[string](b, "select concat_ws(' ', action, db_user, os_user, reason, cardinality(event_ids), event_ids @> $1) from audit",
		[]uuid.UUID{dead, sent})
	if audit != "redeliver postgres ann queue bound 2 t" {
		t.Errorf("audit: %s", audit)
	}
	b.apply(byIDs("redeliver", dead))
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
	change := byIDs("redeliver", ids...)
	change.Rate = 4
	b.applyTo(change, Selection{IDs: change.IDs}, func() { steps = append(steps, time.Since(begin)) })
	if len(steps) != 2 || steps[1] < 990*time.Millisecond {
		t.Fatalf("the steps were done after %s; want two, and a second between them", steps)
	}
	want := change.IDs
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

func TestInvalidChangesAreRefused(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("DEAD")
	for want, spoil := range map[string]func(*Change){
		"give a reason":          func(c *Change) { c.Reason = " \t" },
		"must be shorter":        func(c *Change) { c.Reason = strings.Repeat("x", maxTextLength+1) },
		"the name must be":       func(c *Change) { c.By = strings.Repeat("x", maxTextLength+1) },
		"choose at least one":    func(c *Change) { c.IDs = []string{} },
		"either ids or a filter": func(c *Change) { c.Filter.EventType = "a" },
		"is a UUID":              func(c *Change) { c.IDs = append(c.IDs, "42") },
		"the rate must be":       func(c *Change) { c.Rate = math.NaN() },
		"the name of a queue":    func(c *Change) { c.Queue = new("") },
		"only for redeliver":     func(c *Change) { c.Action, c.Rate = "discard", 1 },
		"choose what to do":      func(c *Change) { c.Action = "" },
	} {
		change := byIDs("redeliver", id)
		spoil(change)
		_, err := b.Apply(t.Context(), change, Selection{IDs: []string{id.String()}}, func(Result) { t.Error("something was done") })
		if _, ok := errors.AsType[*ParamError](err); !ok || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	for _, call := range []string{"redeliver(array[$1::uuid], '')", "discard(array[$1::uuid], null)"} {
		if _, err := b.conn.Exec(t.Context(), "select "+call, id.String()); err == nil || !strings.Contains(err.Error(), "say why") {
			t.Errorf("%s: %v", call, err)
		}
	}
}

// The preview lists only the largest groups, but its totals include all events.
func TestPreviewCountsAllTypes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
		select 'order', n::text, 'order.' || n, '{}', 'DEAD', 'operator' from generate_series(1, 1100) n`)
	if p := b.preview(byFilter("discard", withStatus(event.Dead))); p.Count != 1100 || len(p.Groups) != batchSize {
		t.Errorf("%d events in %d groups", p.Count, len(p.Groups))
	}
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	preview := func(ids ...uuid.UUID) string {
		t.Helper()
		p, err := b.Preview(t.Context(), byIDs("redeliver", ids...))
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
	toAll, toBilling := byIDs("redeliver", id), byIDs("redeliver", id)
	toBilling.Queue = new("billing")
	preview := func(c *Change, want string) {
		t.Helper()
		p, err := b.Preview(t.Context(), c)
		if err != nil || !strings.Contains(fmt.Sprint(p.Warnings), want) {
			t.Errorf("%+v, %v; want a warning with %q", p, err, want)
		}
	}
	preview(toBilling, `if RabbitMQ has no queue "billing", the events will fail`)
	b.apply(toBilling)
	list, err := b.List(t.Context(), FilterParams{}, PageRequest{Limit: 1})
	if err != nil || *list.Events[0].Queue != "billing" {
		t.Errorf("%+v, %v", list, err)
	}
	b.exec("update events set status = 'FAILED', waits_for = 'time', available_at = now() + interval '1 hour'")
	preview(toAll, `1 of them were redelivered only to one queue, such as "billing", and have not reached it`)
	d, err := b.Show(t.Context(), id, MaxServedPayload)
	if err != nil || d.Timeline[0].Queue != "billing" || !strings.Contains(whatNext(d), "outbox-relay redeliver --queue=billing "+id.String()) {
		t.Errorf("%+v, %v", d, err)
	}
	b.apply(toAll)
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

// A rate protects RabbitMQ and the consumers, which the outboxes may share.
func TestOutboxesShareTheRate(t *testing.T) {
	t.Parallel()
	first, second := newBench(t), newBench(t)
	first.event("DEAD")
	id := second.event("DEAD")
	change := byFilter("redeliver", withStatus(event.Dead))
	change.Rate = 1e-6
	first.applyTo(change, first.preview(change).Selection, nil)
	selection := Selection{IDs: []string{id.String()}}                    // needs no query, which the timeout could interrupt
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond) // ends a wait of days
	defer cancel()
	if r, err := second.Apply(ctx, change, selection, func(Result) {}); r.Changed != 0 || !errors.Is(err, errStopped) {
		t.Errorf("%+v, %v; want the second outbox to wait", r, err)
	}
}

func TestVeryLowRate(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	change := byIDs("redeliver", b.event("DEAD"), b.event("DEAD"))
	change.Rate = 1e-300
	r, err := b.Apply(ctx, change, Selection{IDs: change.IDs}, func(Result) { cancel() })
	if r.Changed != 1 || !errors.Is(err, errStopped) {
		t.Errorf("%d events changed, %v; want 1 event, and then a wait", r.Changed, err)
	}
}
