package integration_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Two writers change one order at the same time. Without a lock the events arrive in the wrong order, and doctor says so. With each lock
// that doctor and docs/producers.md advise, they arrive in order.
func TestDoctorFindsAMissingLock(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.relay().ready()
	c := o.consume()
	o.exec("create table orders (id int primary key, total int); insert into orders values (42, 0)")
	const change = "update orders set total = total + 1 where id = 42"
	const add = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
		values ('order', '42', 'order.changed', json_build_object('number', $1::int), 'order/42')`
	slow, quick := o.connect(), o.connect()

	stacktest.Exec(t, slow, "begin")
	stacktest.Exec(t, slow, add, 1)
	stacktest.Exec(t, quick, "begin")
	stacktest.Exec(t, quick, add, 2)
	stacktest.Exec(t, quick, change+"; commit")
	o.allPublished()
	stacktest.Exec(t, slow, change+"; commit")
	o.allPublished()
	f := o.examine("order")
	if f.Level != setup.Warning || !strings.Contains(f.Text, `"order/42"`) || !strings.Contains(f.Remedy.Text, "first lock the row") {
		t.Fatalf("without a lock: %+v", f)
	}

	want := []int{2, 1}
	for _, lock := range []string{change, "select from orders where id = 42 for update", "select pg_advisory_xact_lock(hashtext('order/42'))"} {
		first, second := len(want)+1, len(want)+2
		want = append(want, first, second)
		stacktest.Exec(t, slow, "begin; "+lock)
		stacktest.Exec(t, slow, add, first)
		var writer sync.WaitGroup
		t.Cleanup(writer.Wait)
		writer.Go(func() {
			batch := &pgx.Batch{} // one transaction
			batch.Queue(lock)
			batch.Queue(add, second)
			if err := quick.SendBatch(t.Context(), batch).Close(); err != nil {
				t.Error(err)
			}
		})
		o.eventually("the second writer waits", func() bool { return o.isBlocking(slow) })
		stacktest.Exec(t, slow, "commit")
		writer.Wait()
	}
	o.allPublished()
	o.eventually("all events consumed", func() bool { return c.events() == len(want) })
	if got := c.numbersByArrival(); !slices.Equal(got, want) {
		t.Errorf("the events arrived as %v, want %v", got, want)
	}

	o.exec("update outbox.events set finished_at = finished_at - interval '24 hours' where sequence <= 2")
	if f := o.examine("order"); f.Level != setup.OK || !strings.Contains(f.Text, " 6 recent events") {
		t.Errorf("a day after the cure: %+v", f)
	}
}

// Each ordering key has the events 1 and 2, which are committed together. Something different happens to each event 1, and for several
// keys it is published last. No producer is to blame for that.
func TestDoctorBlamesNoProducerThatLocks(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("bound", "paused")
	o.exec("select outbox.pause('paused', 'test')")
	// The relay's mark of one event fails, so that the next owner has to send it again.
	o.exec(`create function refuse() returns trigger language plpgsql as $$ begin raise 'refused'; end $$;
		create trigger refuse before update on outbox.events for each row
		when (new.ordering_key = 'taken over' and new.aggregate_id = '1' and new.status = 'PUBLISHED' and new.takeovers = 0) execute function refuse()`)
	flags := []string{"--after-dead=continue", "--scan-interval=1s", "--backoff-base=10ms", "--backoff-max=50ms", "--max-attempts=100000"}
	relay := o.relay(flags...).ready()
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, payload, ordering_key, event_type, available_at, bulk, properties)
		select 'test', n, '{}', key, case when n = 1 then type else 'bound' end, case when n = 1 then at::timestamptz else now() end,
		       n = 1 and key = 'bulk', case when n = 1 and key = 'corrected' then '{"wrong": "shop"}'::json end
		from (values ('plain', 'bound', 'now'), ('bulk', 'bound', 'now'), ('retried', 'unbound', 'now'), ('paused', 'paused', 'now'),
		             ('scheduled', 'bound', 'infinity'), ('redelivered', 'bound', 'now'), ('corrected', 'bound', 'now'),
		             ('by hand', 'bound', 'now'), ('taken over', 'bound', 'now')) as k (key, type, at), generate_series(1, 2) n
		order by n`)
	o.eventually("all events that can be sent are PUBLISHED", func() bool {
		return o.count("select count(*) from outbox.events where status = 'PUBLISHED'") == 11 &&
			o.count("select count(*) from outbox.events where ordering_key = 'retried' and last_error is not null") == 1
	})
	relay.kill()

	const firstOf = " where aggregate_id = '1' and ordering_key = "
	o.exec("update outbox.events set routing_key = 'bound'" + firstOf + "'retried'")
	o.exec("select outbox.resume('paused', 'test')")
	o.exec("update outbox.events set available_at = now()" + firstOf + "'scheduled'")
	o.mustRun("correct", "--status=DEAD", "--rename-property=wrong=app_id", "--reason=test", "--yes")
	o.exec("select outbox.redeliver(array_agg(id), 'test') from outbox.events" + firstOf + "'redelivered'")
	o.exec("update outbox.events set status = 'PENDING', published_at = null, attempts = 0" + firstOf + "'by hand'")
	o.relay(flags...)
	o.allPublished()
	o.eventually("all events consumed", func() bool { return c.events() == 18 })

	if n := o.count(`select count(*) from outbox.events a join outbox.events b using (ordering_key)
		where a.sequence < b.sequence and a.finished_at > b.finished_at`); n < 5 {
		t.Errorf("event 1 is the last of only %d keys, want at least 5", n)
	}
	if f := o.examine("order"); f.Level != setup.OK || !strings.Contains(f.Text, " 18 recent events") {
		t.Errorf("%+v", f)
	}
}

// examine returns the first finding of one of doctor's checks.
func (o *outbox) examine(check string) setup.Finding {
	o.tb.Helper()
	conn := o.connect()
	defer func() { _ = conn.Close(context.Background()) }()
	findings, err := doctor.Examine(o.tb.Context(), conn, doctor.Options{Schema: o.schema}, new(doctor.NotificationTest))
	i := slices.IndexFunc(findings, func(f setup.Finding) bool { return f.Check == check })
	if err != nil || i < 0 {
		o.tb.Fatalf("doctor has not run the check %q: %v, %+v", check, err, findings)
	}
	return findings[i]
}

// isBlocking reports whether another session waits for a lock that conn holds.
func (o *outbox) isBlocking(conn *pgx.Conn) bool {
	o.tb.Helper()
	return o.count("select count(*) from pg_locks where not granted and $1 = any (pg_blocking_pids(pid))", conn.PgConn().PID()) > 0
}

// numbersByArrival returns the numbers of the consumed events, in the order in which their first copies have arrived.
func (c *consumer) numbersByArrival() (numbers []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var firstCopies []delivery
	for _, copies := range c.deliveries {
		firstCopies = append(firstCopies, copies[0])
	}
	slices.SortFunc(firstCopies, func(a, b delivery) int { return a.at.Compare(b.at) })
	for _, d := range firstCopies {
		numbers = append(numbers, d.number)
	}
	return numbers
}
