package scanner

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestMixedOutcomes(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(5)
	claim, _ := table.claimNew(s, plenty)
	mark := func(i int, o event.Mark) event.Mark {
		o.ID, o.ClaimID = claim.Events[i].ID, claim.ID
		return o
	}
	lost, err := s.Mark(t.Context(), []event.Mark{
		mark(0, event.Mark{Status: event.Published}),
		mark(1, event.Mark{Status: event.Failed, Delay: time.Hour, Error: "nacked"}),
		mark(2, event.Mark{Status: event.Pending, IgnoreAttempt: true}),
		mark(3, event.Mark{Status: event.Dead, Error: "too large"}),
	})
	if err != nil || len(lost) != 0 {
		t.Fatalf("lost %v, %v", lost, err)
	}
	for _, want := range []struct {
		sequence int
		row      string
	}{
		{1, "PUBLISHED, 1 attempts, published t, error none, in 0 min, claimed t"},
		{2, "FAILED, 1 attempts, published f, error nacked, in 60 min, claimed f"},
		{3, "PENDING, 0 attempts, published f, error none, in 0 min, claimed f"},
		{4, "DEAD, 1 attempts, published f, error too large, never, claimed f"},
		{5, "PUBLISHING, 1 attempts, published f, error none, in 0 min, claimed t"},
	} {
		got := one[string](table, `select format('%s, %s attempts, published %s, error %s, %s, claimed %s', status, attempts,
			published_at is not null, coalesce(last_error, 'none'),
			case when waits_for = 'operator' then 'never'
			     else format('in %s min', greatest(0, ceil(extract(epoch from available_at - now()) / 60))) end,
			claim_id is not null) from outbox.events where sequence = $1`, want.sequence)
		if got != want.row {
			t.Errorf("event %d: %s; want %s", want.sequence, got, want.row)
		}
	}
	if due := table.claimDue(s, false); len(due.Events) != 1 || due.Events[0].Sequence != 3 || due.Events[0].Attempt != 1 {
		t.Errorf("due: %+v, want the one that was handed back, its attempt not spent", due.Events)
	}
}

// A relay whose lease has expired must not overwrite the changes of another relay.
func TestMarkingIsFencedByTheClaim(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1)
	claim, _ := table.claimNew(s, plenty)
	stranger := claim
	stranger.ID = uuid.New()
	for _, status := range []event.Status{event.Published, event.Failed, event.Pending, event.Dead} {
		if lost := table.mark(s, stranger, event.Mark{Status: status}); lost != 1 {
			t.Errorf("%s by another claim: lost %d, want 1", status, lost)
		}
	}
	if got := one[string](table, "select status from outbox.events"); got != "PUBLISHING" {
		t.Errorf("another claim made it %s", got)
	}
	for _, again := range []string{"first", "after an answer that was lost"} {
		if lost := table.mark(s, claim, event.Mark{Status: event.Published}); lost != 0 {
			t.Errorf("%s: lost %d, want 0", again, lost)
		}
	}
	if lost := table.mark(s, claim, event.Mark{Status: event.Failed}); lost != 1 {
		t.Errorf("FAILED after PUBLISHED: lost %d, want 1", lost)
	}
	if got := one[string](table, "select status from outbox.events"); got != "PUBLISHED" {
		t.Errorf("ended %s, want PUBLISHED", got)
	}
}

// A relay that was suspended may claim an event again that it has still in flight, and write both outcomes together.
func TestOutcomesOfTwoClaimsOfTheSameEvent(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1)
	claim, _ := table.claimNew(s, plenty)
	id := claim.Events[0].ID
	if _, err := s.Mark(t.Context(), []event.Mark{
		{ID: id, ClaimID: uuid.New(), Status: event.Published},
		{ID: id, ClaimID: claim.ID, Status: event.Failed, Delay: time.Hour, Error: "no queue"},
	}); err != nil {
		t.Fatal(err)
	}
	if got := one[string](table, "select status from outbox.events"); got != "FAILED" {
		t.Errorf("ended %s, want FAILED, the outcome of the present claim", got)
	}
}

// An event that was redelivered to one queue is retried only there. Once it is PUBLISHED, the queue no longer matters.
func TestQueueOfARedelivery(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	for _, last := range []event.Mark{
		{Status: event.Published}, {Status: event.Published, Error: "with an error, so that the slower statement writes it"},
	} {
		table.insert(1)
		claim, _ := table.claimNew(s, plenty)
		if queue := claim.Events[0].Queue; queue != nil {
			t.Errorf("a new event goes only to queue %s", *queue)
		}
		table.mark(s, claim, event.Mark{Status: event.Published})
		table.exec("select outbox.redeliver(array[$1::uuid], 'queue was unbound', queue => 'billing')", claim.Events[0].ID.String())
		for _, outcome := range []event.Mark{{Status: event.Failed}, {Status: event.Pending, IgnoreAttempt: true}, last} {
			claim = table.claimDue(s, false)
			if len(claim.Events) != 1 || claim.Events[0].Queue == nil || *claim.Events[0].Queue != "billing" {
				t.Fatalf("before %s: claimed %+v, want one event for queue billing", outcome.Status, claim.Events)
			}
			table.mark(s, claim, outcome)
		}
		if one[int](table, "select count(redeliver_to_queue) from outbox.events") != 0 {
			t.Error("the queue is still there after the event was PUBLISHED")
		}
	}
}

func TestWithoutRetentionPublishedEventsAreDeleted(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Retention = 0
	s := table.scanner(o)
	table.insert(3)
	claim, _ := table.claimNew(s, plenty)
	lost, err := s.Mark(t.Context(), []event.Mark{
		{ID: claim.Events[0].ID, ClaimID: claim.ID, Status: event.Published},
		{ID: claim.Events[1].ID, ClaimID: uuid.New(), Status: event.Published},
		{ID: claim.Events[2].ID, ClaimID: claim.ID, Status: event.Failed},
	})
	if err != nil || len(lost) != 1 {
		t.Errorf("lost %v, %v; want 1", lost, err)
	}
	if got := one[string](table, "select string_agg(status, ' ' order by sequence) from outbox.events"); got != "PUBLISHING FAILED" {
		t.Errorf("left: %s", got)
	}
}

func TestPruneDeletesOnlyWhatWasPublishedLongAgo(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Retention = time.Hour
	s := table.scanner(o)
	table.insert(30_000)
	table.exec(`update outbox.events set
		status = case sequence % 3 when 1 then 'DEAD' else 'PUBLISHED' end,
		published_at = case sequence % 3 when 0 then now() when 2 then now() - interval '2 hours' end`)
	var total int64
	steps := 0
	for ; total < 10_000 && steps < 1000; steps++ {
		pruned, next, err := s.Prune(t.Context())
		if err != nil || next <= 0 || next > time.Hour {
			t.Fatalf("next in %s, %v", next, err)
		}
		total += pruned.Deleted
	}
	if total != 10_000 || steps < 2 {
		t.Errorf("deleted %d in %d steps, want 10000 in several", total, steps)
	}
	if old := one[int](table, "select count(*) from outbox.events where published_at < now() - interval '1 hour'"); old != 0 {
		t.Errorf("%d left", old)
	}
	if others := one[int](table, "select count(*) from outbox.events"); others != 20_000 {
		t.Errorf("%d events left, want 20000", others)
	}
}

// Deleting one event takes 20 ms here, and there are so many that a large step would time out.
func TestPruneStepsBecomeSmallerIfTheyAreSlow(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, published_at, finished_at)
		select 'test', 'a', 'old', to_json(repeat(md5(n::text), 30)), 'PUBLISHED', 'nothing', now() - interval '2 hours', now() - interval '2 hours'
		from generate_series(1, 1000) n`)
	table.exec(`create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.02); return old; end $$`)
	table.exec("create trigger slow before delete on outbox.events for each row execute function slow()")
	result, err := PruneAll(t.Context(), table.connect(), "outbox", time.Hour)
	if err != nil || result.Deleted != 1000 {
		t.Errorf("deleted %d, %v", result.Deleted, err)
	}
}

// With --retention 0 a trigger on DELETE sees the same row as when an event is pruned later: it is PUBLISHED, and has a time. The trigger
// here is the archive from docs/commands.md.
func TestArchiveWithoutRetention(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	page, err := os.ReadFile("../docs/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	_, archive, _ := strings.Cut(string(page), "<!-- run: psql archive -->\n```sql\n")
	archive, _, _ = strings.Cut(archive, "```")
	table.exec(archive)
	o := defaults()
	o.Retention = 0
	s := table.scanner(o)
	table.insert(3)
	claim, _ := table.claimNew(s, plenty)
	if lost := table.mark(s, claim, event.Mark{Status: event.Published}); lost != 0 {
		t.Errorf("%d lost", lost)
	}
	if n := one[int](table, "select count(*) from archive.events where status = 'PUBLISHED' and published_at is not null"); n != 3 {
		t.Errorf("the archive has %d published events, want 3", n)
	}
	if n := one[int](table, "select count(*) from outbox.events"); n != 0 {
		t.Errorf("%d events are kept", n)
	}
}
