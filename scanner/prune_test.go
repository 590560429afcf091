package scanner

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestPruneDeletesOnlyWhatWasPublishedLongAgo(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := defaults()
	o.Retention = time.Hour
	s := table.scanner(o)
	table.insert(9000)
	table.exec(`update outbox.events set
		status = case sequence % 3 when 1 then 'DEAD' else 'PUBLISHED' end,
		published_at = case sequence % 3 when 0 then now() when 2 then now() - interval '2 hours' end`)
	var total int64
	steps := 0
	for ; total < 3000 && steps < 1000; steps++ {
		pruned, next, err := s.Prune(t.Context())
		if err != nil || next <= 0 || next > time.Hour {
			t.Fatalf("next in %s, %v", next, err)
		}
		total += pruned.Deleted
	}
	if total != 3000 || steps < 2 {
		t.Errorf("deleted %d in %d steps, want 3000 in several", total, steps)
	}
	if old := one[int](table, "select count(*) from outbox.events where published_at < now() - interval '1 hour'"); old != 0 {
		t.Errorf("%d left", old)
	}
	if others := one[int](table, "select count(*) from outbox.events"); others != 6000 {
		t.Errorf("%d events left, want 6000", others)
	}
}

// Deleting one event takes 20 ms here, and there are so many that a large step would time out.
//
//test:slow deletes for longer than the timeout of a statement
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

func TestReferencedOrLockedEventsHoldUpNoPruning(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(100, "status", "'PUBLISHED'", "published_at", "now() - interval '1 year'")
	table.exec("create table orders (id uuid references outbox.events); insert into orders select id from outbox.events where sequence = 7")
	table.connect("begin", "select from outbox.events where sequence = 8 for update")
	result, _, err := table.scanner(defaults()).Prune(t.Context())
	if err != nil || result.Deleted != 98 || result.Refused != 1 || result.RefusedID != one[uuid.UUID](table, "table orders") {
		t.Errorf("%+v, %v; want 98 deleted and 1 refused", result, err)
	}
}

// The trigger on DELETE is the archive from docs/commands.md.
func TestArchiveWithoutRetention(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	page, err := os.ReadFile("../docs/commands.md")
	check(t, err)
	_, archive, _ := strings.Cut(string(page), "<!-- run: psql archive -->\n```sql\n")
	archive, _, _ = strings.Cut(archive, "```")
	table.exec(archive)
	options := defaults()
	options.Retention = 0
	o := table.ownWith(table.scanner(options), FirstTerm())
	table.insert(3)
	o.markAll(nil, published)
	if result, wait, err := o.Prune(t.Context()); err != nil || result.Deleted != 3 || wait > 5*time.Second {
		t.Errorf("%+v, %v; the next call is in %s", result, err, wait)
	}
	if n := one[int](table, "select count(*) from archive.events where status = 'PUBLISHED' and published_at is not null"); n != 3 {
		t.Errorf("the archive has %d published events, want 3", n)
	}
}
