package scanner

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestClaimReadsAllColumns(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.exec(`select outbox.enqueue('order', 7, 'paid', '{"a":  1}', '{"h": 1}', 'route', '', content_type => 'text/x', ordering_key => 'k',
		properties => '{"type": "t"}', mandatory => false)`)
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, payload_bytes, created_at, available_at) values
		('t', '1', 'e', null, '\x00ff', 'infinity', 'infinity'), ('t', '1', 'e', 'null', '', '-infinity', '-infinity'),
		('t', '1', 'e', '1', '', now(), '-infinity'), ('t', '1', 'e', '1', 'x', now(), now())`)
	events := table.own().mustClaim(nil, 1, 2, 3, 4, 5).Events
	got := events[0].Event
	want := event.Event{
		ID: got.ID, Sequence: 1, AggregateType: "order", AggregateID: "7", Type: "paid", Payload: []byte(`{"a":  1}`), ContentType: "text/x",
		Headers: []byte(`{"h": 1}`), Properties: []byte(`{"type": "t"}`), Mandatory: new(false), RoutingKey: new("route"), Exchange: new(""),
		OrderingKey: "k", Attempt: 1, Source: got.Source, CreatedAt: got.CreatedAt, ClaimedAt: got.ClaimedAt, LagAtClaim: got.LagAtClaim,
	}
	if !reflect.DeepEqual(got, want) || got.Source == "" || got.CreatedAt.IsZero() || got.LagAtClaim <= 0 {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	for i, want := range []string{"application/octet-stream\x00\xff", "application/octet-stream", "application/json1", ""} {
		if e := events[i+1]; e.ContentType+string(e.Payload) != want || e.AmbiguousPayload != (want == "") || e.DueIn > 0 || e.Headers != nil {
			t.Errorf("claimed %+v, want %q", e, want)
		}
	}
}

func TestClaimKeepsItsLimits(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	options := defaults()
	options.MaxEventBytes = 50_000
	o := table.ownWith(table.scanner(options), FirstTerm())
	table.insert(3)
	table.exec(`select outbox.enqueue('t', 1, 'compressed', to_json(repeat('x', 10000)));
		select outbox.enqueue('t', 1, 'bytes', payload_bytes => repeat('x', 10000)::bytea);
		select outbox.enqueue('t', 1, 'headers', '{}', jsonb_build_object('h', repeat('x', 10000)));
		select outbox.enqueue('t', 1, 'properties', '{}', properties => jsonb_build_object('type', repeat('x', 10000)));
		select outbox.enqueue('t', 1, 'oversize', to_json(repeat('x', 60000)), '{}')`)
	table.insert(1)
	o.request.MaxEvents, o.request.MaxBytes = 2, 15_000
	for _, want := range [][]int64{{1, 2}, {3, 4}, {5}, {6}, {7}} {
		if !o.mustClaim(nil, want...).MoreNew {
			t.Errorf("the claim of %v does not say that there are more", want)
		}
	}
	if e := o.mustClaim(nil, 8).Events[0]; e.Oversize < 60_000 || e.Size() > 0 {
		t.Errorf("read %d bytes of an event whose Oversize is %d", e.Size(), e.Oversize)
	}
	if o.mustClaim(nil, 9).MoreNew {
		t.Error("the last claim says that there are more")
	}
}

func TestWaitingEventDoesNotOvertakeNewOnesThatAreLeft(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(3)
	table.insert(1, "bulk", "true")
	o.request.MaxEvents = 2
	if claim := o.mustClaim(LaneSearch{ForCapacity, 1}, 1, 2); !claim.MoreNew || !claim.MoreWaiting {
		t.Errorf("%+v does not say that events are left", claim)
	}
	o.mustClaim(LaneSearch{ForCapacity, 1}, 3, 4)
}

func TestScheduledEventsWaitForTheirTime(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(3, "available_at", "(array[now() + interval '10 hours', '9999-01-01', 'infinity'])[n]")
	if dueIn := o.mustClaim(LaneSearch{ForSchedule, 10}).DueIn; len(dueIn) != 1 || dueIn[ForSchedule].Round(time.Hour) != 10*time.Hour {
		t.Errorf("due in %v, want ten hours", dueIn)
	}
	o.request.LookAhead = time.Hour
	if dueIn := o.mustClaim(nil).DueIn; len(dueIn) > 0 {
		t.Errorf("due in %v, beyond the look-ahead", dueIn)
	}
}

func TestSearchesForParkedEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	park := func(n int, cause WaitsFor, name, key string) {
		table.insert(n, "waits_for", "'"+string(cause)+"'", "waits_on", "'"+name+"'", "ordering_key", "'"+key+"'", "holds_key", "'"+key+"' <> ''")
	}
	park(2, ForKey, "a", "a")         // 1, 2
	park(1, ForResume, "paused", "a") // 3
	park(1, ForKey, "a", "a")         // 4
	park(1, ForOperator, "", "b")     // 5
	park(1, ForKey, "b", "b")         // 6
	park(4, ForDestination, "x", "")  // 7 to 10
	for cause, want := range map[WaitsFor][]Parked{ForKey: {{"a", 1}, {"b", 0}}, ForResume: {{"paused", 3}}, ForDestination: {{"x", 7}}} {
		if got, more, err := o.FindParked(t.Context(), cause, ""); !slices.Equal(got, want) || more || err != nil {
			t.Errorf("%s: %v, %t, %v; want %v", cause, got, more, err, want)
		}
	}
	first := o.mustClaim(KeySearch{[]string{"a", "b"}, []int64{0, 0}, 10}, 1, 2).Events
	then := o.mustClaim(GateSearch{{ForResume, "paused", 0, 10}, {ForDestination, "x", 8, 2}, {ForResume, "x", 0, 10}}, 3, 8, 9).Events
	got := []uuid.UUID{first[0].Earlier.UUID, first[1].Earlier.UUID, then[0].Earlier.UUID, then[1].Earlier.UUID}
	if want := []uuid.UUID{{}, first[0].ID, first[1].ID, {}}; !slices.Equal(got, want) {
		t.Errorf("the earlier events are %v, want %v", got, want)
	}
}

func TestSkippedEventsAreClaimedByTheirIDs(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(3, "ordering_key", "n")
	table.exec(`create function keep() returns trigger language plpgsql as $$ begin return null; end $$;
		create trigger keep before update on outbox.events for each row when (old.sequence = 2) execute function keep()`)
	locker := table.connect("begin", "select from outbox.events where sequence = 1 for update")
	for _, c := range o.mustClaim(nil, 3).Skipped {
		if o.request.SkippedIDs = append(o.request.SkippedIDs, c.ID); c.OrderingKey == "" || c.WaitsFor != ForRelay {
			t.Errorf("skipped %+v", c)
		}
	}
	table.execIn(locker, "rollback; drop trigger keep on outbox.events")
	table.insert(1)
	o.frontier = Frontier{}
	o.mustClaim(nil, 4)
	table.insert(1)
	o.mustClaim(IDSearch(o.request.SkippedIDs), 1, 2)
	o.mustClaim(nil, 5)
}

func TestRefusedClaimChangesNothingAndCanBeListed(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(3)
	table.exec("alter table outbox.events add check (sequence <> 2 or status = 'PENDING')")
	if _, err := o.tryClaim(nil); !IsRefusal(err) {
		t.Errorf("the claim returns %v", err)
	}
	o.request.ListOnly = true
	if skipped := o.mustClaim(nil).Skipped; len(skipped) != 3 {
		t.Errorf("listed %v", skipped)
	}
}

// The takeover that reaches the limit must not read the event, or the event would kill this relay, too.
func TestLastTakeoverDoesNotReadTheEvent(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(2, "status", "'PUBLISHING'", "term", "1", "claim_expires_at", "now()", "takeovers", "n + 2")
	beforeLast := o.mustClaim(nil, 1).Events[0]
	last := o.mustClaim(nil, 2).Events[0]
	if beforeLast.Payload == nil || last.Payload != nil || last.Takeovers != o.request.MaxTakeovers {
		t.Errorf("claimed %+v and %+v", beforeLast, last)
	}
}
