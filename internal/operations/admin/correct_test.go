package admin

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

func withCorrection(c *Change, correction Correction) *Change {
	c.Correction = &correction
	return c
}

func TestCorrectionChangesOnlyFailedDeadAndHeldEvents(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dead := b.event("DEAD", "ordering_key", "'k'", "attempts", "20")
	held := b.held("k")
	failed := b.event("FAILED", "redeliver_to_queue", "'billing'")
	locked := b.event("FAILED")
	heldInFlight := b.event("PENDING", "waits_for", "'key'", "claim_expires_at", "now()") // its status was set back by hand
	if _, err := b.connect().Exec(t.Context(), `begin; select from "o""ut'box".events where id = '`+locked.String()+`' for update`); err != nil {
		t.Fatal(err)
	}
	ids := []uuid.UUID{dead, held, failed, locked, heldInFlight, b.event("PENDING"), b.event("PUBLISHING"), b.event("PUBLISHED"), b.event("DISCARDED"), {}}
	remarks := b.apply(withCorrection(byIDs("correct", ids...), Correction{Exchange: new("")}))
	for i, want := range []string{"done", "done", "done", "try again", "try again", "not held", "PUBLISHING", "PUBLISHED", "DISCARDED", "no such event"} {
		if !strings.Contains(remarks[i], want) {
			t.Errorf("event %d: %q, want %q", i, remarks[i], want)
		}
	}
	got := one[[]string](b, `select array(
		select concat_ws(' ', status, waits_for, holds_key, attempts, redeliveries, available_at <= now(), timeline->-1->>'outcome', redeliver_to_queue)
		from events where exchange = '' order by sequence)`)
	want := []string{"PENDING time t 0 1 t corrected", "PENDING key t 0 0 t corrected", "PENDING time f 0 1 t corrected billing"}
	if !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestCorrectionKeepsTheRestAndAuditsTheOldValues(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	const headers = `{"CC": "a", "big": 1e131071, "price": 1.50}`
	const properties = `{"correlationId": "a", "correlation_id": "b", "typo": 1, "priority": 2}`
	whole := b.event("DEAD", "exchange", "'shop'", "routing_key", "'old'", "headers", "'"+headers+"'", "properties", "'"+properties+"'")
	noObject := b.event("DEAD", "headers", "'null'", "properties", "'[1]'")
	b.apply(withCorrection(byIDs("correct", whole, noObject), Correction{
		RoutingKey: new("new"), Headers: map[string]string{"tenant": "acme"}, RemovedHeaders: []string{"CC"},
		RemovedProperties: []string{"typo"}, RenamedProperties: map[string]string{"correlationId": "correlation_id"},
	}))
	for id, want := range map[uuid.UUID]string{
		whole:    `shop|new|{"big":1e131071,"price":1.50,"tenant":"acme"}|{"correlation_id":"a","priority":2}`,
		noObject: `new|{"tenant":"acme"}`,
	} {
		got := one[string](b, "select replace(concat_ws('|', exchange, routing_key, headers, properties), ' ', '') from events where id = $1", id)
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	got := one[string](b, `select concat_ws('|', action, reason, correction->>'routing_key', old->'exchange', old->>'routing_key', old->'headers', old->'properties')
		from audit, json_array_elements(old_values) old where old->>'id' = $1`, whole.String())
	if want := `correct|why|new|old|{"CC":"a"}|{"correlationId":"a","correlation_id":"b","typo":1}`; strings.ReplaceAll(got, " ", "") != want {
		t.Errorf("the audit has %s, want %s", got, want)
	}
}

func TestAuditCutsOffLongOldValues(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.event("DEAD", "headers", "json_build_object('big', repeat('x', 200000))", "properties", "to_json(repeat('x', 200000))")
	b.apply(withCorrection(byIDs("correct", id), Correction{RemovedHeaders: []string{"big"}, RemovedProperties: []string{"a"}}))
	got := one[[]int](b, "select array[length(old_values->0->'headers'->>'big'), length(old_values->0->>'properties')] from audit")
	if !slices.Equal(got, []int{1000, 1000}) {
		t.Errorf("the old values have %v characters", got)
	}
}

// Otherwise relays would send held events before their batch has corrected them.
func TestCorrectionReleasesHeldEventsOnlyAfterTheyAreCorrected(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.event("DEAD", "ordering_key", "'k'")
	b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, ordering_key, waits_for, waits_on, holds_key)
		select 'a', '1', 'e', '{}', 'k', 'key', 'k', true from generate_series(1, $1)`, batchSize)
	correction := Correction{RoutingKey: new("new")}
	p := b.preview(withCorrection(byFilter("correct", FilterParams{OrderingKey: "k"}), correction))
	if p.Count != 1 || len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], "--status PENDING") {
		t.Errorf("without a status: %d events, %q", p.Count, p.Warnings)
	}
	change := withCorrection(byFilter("correct", withStatus(event.Dead, event.Pending)), correction)
	p = b.preview(change)
	r := b.applyTo(change, p.Selection, func() {
		if !one[bool](b, "select bool_or(status = 'DEAD') or bool_and(routing_key is not null) from events") {
			t.Error("the DEAD event is released too early")
		}
	})
	if r.Changed != batchSize+1 || len(p.Warnings) > 0 {
		t.Errorf("%+v, %q", r, p.Warnings)
	}
}

// With --after-dead=continue, DEAD events hold no key, so they are sent in the order in which they become due.
func TestCorrectionOfManyEventsKeepsTheirOrder(t *testing.T) {
	t.Parallel()
	for _, selectsBy := range []string{"ids", "filter"} {
		b := newBench(t)
		b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, ordering_key, status, waits_for)
			select 'a', '1', 'e', '{}', 'k', 'DEAD', 'operator' from generate_series(0, $1)`, batchSize)
		held := b.held("k")
		change := withCorrection(byFilter("correct", withStatus(event.Dead, event.Pending)), Correction{RoutingKey: new("new")})
		s := b.preview(change).Selection
		slices.Reverse(s.IDs)
		if selectsBy == "filter" {
			s.IDs = nil // as if there were too many to keep
		}
		r := b.applyTo(change, s, func() {
			if !one[bool](b, "select routing_key is not null from events where id = $1", held) {
				t.Errorf("%s: the held event is not corrected first", selectsBy)
			}
		})
		overtaking := one[int](b, `select count(*) filter (where is_early)
			from (select available_at < lag(available_at) over (order by sequence) as is_early from events where id <> $1) e`, held)
		if r.Changed != batchSize+2 || overtaking > 0 {
			t.Errorf("%s: %+v, and %d events are due before the previous one", selectsBy, r, overtaking)
		}
	}
}

// A migration grants nothing, so at first operators lack the function.
func TestCorrectionNeedsItsGrantAndNoUpdate(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	change := withCorrection(byIDs("correct", b.event("DEAD")), Correction{Headers: map[string]string{"a": "b"}})
	role := "operator_" + strings.ToLower(rand.Text()[:8])
	b.exec(strings.ReplaceAll(`create role ROLE; grant usage on schema "o""ut'box" to ROLE; grant select on events, schema_version, inbox to ROLE;
		set role ROLE`, "ROLE", role))
	defer b.exec("reset role; drop owned by " + role + "; drop role " + role)
	_, err := b.Apply(t.Context(), change, b.preview(change).Selection, func(Result) {})
	if err == nil || !strings.Contains(err.Error(), "migrate --grants") {
		t.Errorf("without the grant: %v", err)
	}
	b.exec("reset role; grant execute on function correct to " + role + "; set role " + role)
	if remarks := b.apply(change); remarks[0] != "done" {
		t.Error(remarks)
	}
}

func TestWrongCorrectionsAreRefused(t *testing.T) {
	t.Parallel()
	for want, correction := range map[string]*Correction{
		"choose what to do":   nil,
		"say what to correct": {},
		"255 bytes":           {RoutingKey: new(strings.Repeat("ä", 128))},
		"0 to 255":            {Properties: map[string]string{"priority": "high"}},
		"is not one of":       {RenamedProperties: map[string]string{"a": "b"}},
	} {
		change := byIDs("correct", uuid.New())
		change.Correction = correction
		if err := change.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	b := newBench(t)
	for _, arguments := range []string{"'', exchange => 'e'", "'why'", "'why', routing_key => repeat('ä', 128)", "'why', headers => '[]'"} {
		if _, err := b.conn.Exec(t.Context(), "select correct('{}', "+arguments+")"); err == nil || !strings.Contains(err.Error(), "22023") {
			t.Errorf("%s: %v", arguments, err)
		}
	}
}

// Operators copy the command into a shell, and producers choose the names of properties.
func TestSuggestedCorrectionContainsNoTextOfAProducer(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"$(reboot)", "a b", "--yes", "a'b"} {
		e := &Event{Status: event.Dead, LastError: new(`its property "` + name + `" is not one of priority`)}
		for _, command := range []string{SuggestCorrection(e.ID, e.LastError), suggestGroupCorrection(e, *e.LastError)} {
			if strings.Contains(command, name) || !strings.Contains(command, "--remove-property NAME") {
				t.Error(command)
			}
		}
	}
}

func TestSuggestedCommandsHaveHarmlessTextOrAPlaceholder(t *testing.T) {
	t.Parallel()
	correct := func(text string) string {
		text = "there is no such exchange: " + text
		return suggestGroupCorrection(&Event{Status: event.Dead, LastError: &text}, text)
	}
	for _, name := range []string{`\'; touch hit; #`, `a\`, "$(id)", "`id`", "a\nb", "\x1b[201~", "!!", "a\u202eb"} {
		if command := correct(name); !strings.Contains(command, " --error TEXT ") {
			t.Errorf("%q", command)
		}
		if command := (&Pause{EventType: &name}).ResumeCommand(); !strings.Contains(command, " --event-type=TYPE ") {
			t.Errorf("%q", command)
		}
	}
	command := correct(`"a" (404 NOT_FOUND - no exchange 'a')`)
	if !strings.Contains(command, `: "a" (404 NOT_FOUND - no exchange '\''a'\'')' `) {
		t.Error(command)
	}
}

func TestNoReroutingIsSuggestedAfterARedeliveryToOneQueue(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dead := b.event("DEAD", "ordering_key", "'k'", "redeliver_to_queue", "'biling'", "last_error", `'there is no queue "biling" (312 NO_ROUTE)'`,
		"timeline", `'[{"n": 1, "outcome": "returned"}]'`)
	for _, id := range []uuid.UUID{dead, b.held("k")} {
		advice := whatNext(b.show(id))
		if strings.Contains(advice, "correct") || !strings.Contains(advice, "--queue=biling") || !strings.Contains(advice, "--queue=QUEUE") {
			t.Error(advice)
		}
	}
	groups, err := b.Failures(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	if g := groups[0]; g.CorrectCommand != "" || strings.Contains(g.Remedy, "correct") || !strings.Contains(g.Remedy, "--queue") {
		t.Errorf("%s %s", g.Remedy, g.CorrectCommand)
	}
}

func TestNoRemovalIsSuggestedForAPropertyThatHasAColumn(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"content_type", "contentType", "headers", "mandatory"} {
		e := &Event{Status: event.Dead, LastError: new("its " + new(event.Properties).Set(name, "a").Error())}
		first := suggestForDead(e.ID, e.LastError, "", "it")[0]
		if e.NeedsCorrection() || suggestGroupCorrection(e, *e.LastError) != "" || !strings.Contains(first.Text, "UPDATE") {
			t.Errorf("%s: %+v", name, first)
		}
	}
}
