package main

import (
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The pipe of docs/commands.md, with enough events for several transactions. The consumer has four queues, has not
// named the queue of every fifth event, and has handled the first event since.
func TestGivenUpEventsOfAnotherDatabaseAreRedeliveredToTheirQueues(t *testing.T) {
	t.Parallel()
	const events = 2500
	prepare := func(statement string) map[string]string {
		url := stacktest.NewDatabase(t)
		conn := stacktest.Connect(t, url)
		if err := sql.Migrate(t.Context(), conn, "outbox", nil); err != nil {
			t.Fatal(err)
		}
		stacktest.Exec(t, conn, statement+" from generate_series(1, $1::int) n", events)
		return map[string]string{"DATABASE_URL": url}
	}
	producer := prepare(`insert into outbox.events (id, aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select md5(n::text)::uuid, 'order', n, 'order.placed', '{}', 'PUBLISHED', now()`)
	consumer := prepare(`select outbox.give_up('billing', md5(n::text)::uuid, 'why', 'billing.' || nullif(n % 5, 0)),
		n = 1 and outbox.first_seen('billing', md5('1')::uuid)`)

	code, list, stderr := outboxRelay(t, consumer, "", "list", "--given-up-by=billing", "--for-redeliver")
	if code != 0 {
		t.Fatal(stderr)
	}
	for _, wrong := range []string{list[:strings.Index(list, "}")+1], list + list} {
		if code, _, _ := outboxRelay(t, producer, wrong, "redeliver", "--stdin", "--reason=fixed", "--yes"); code == 0 {
			t.Fatal("a list that is cut off, or two lists, were accepted")
		}
	}
	_, stdout, _ := outboxRelay(t, consumer, list, "redeliver", "--stdin", "--reason=fixed", "--dry-run")
	if !strings.Contains(stdout, "2499 of the given events are not in this outbox") {
		t.Errorf("a dry run on the wrong database says:\n%s", stdout)
	}
	code, stdout, stderr = outboxRelay(t, producer, list, "redeliver", "--stdin", "--reason=fixed", "--yes")
	if code != 0 || !strings.Contains(stdout, `500 of the given events go only to queue "billing.4"`) ||
		strings.Contains(stdout, "inbox table here is empty") {
		t.Fatal(stdout, stderr)
	}
	var right, early int
	err := stacktest.Connect(t, producer["DATABASE_URL"]).QueryRow(t.Context(), `
		select count(*) filter (where redeliver_to_queue is not distinct from 'billing.' || nullif(sequence % 5, 0)),
		       count(*) filter (where available_at < previous)
		from (select *, lag(available_at) over (partition by redeliver_to_queue order by sequence) as previous
		      from outbox.events where status = 'PENDING') e`).Scan(&right, &early)
	if err != nil || right != events-1 || early != 0 {
		t.Errorf("%d events go to the right queue, and %d are due before an earlier one; %v", right, early, err)
	}
}
