package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	producer "github.com/outbox-relay/outbox-relay/outbox"
)

func TestCancelWithDatabaseSQL(t *testing.T) {
	t.Parallel()
	const schema producer.Schema = "My Shop"
	o := newEmptyOutbox(t, string(schema))
	o.migrate()
	db := stdlib.OpenDBFromPool(o.pool)
	defer func() { _ = db.Close() }()
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()
	due := producer.Event{ID: uuid.New(), AggregateType: "a", AggregateID: "1", EventType: "e", Payload: []byte("{}")}
	scheduled := due
	scheduled.ID, scheduled.Delay = uuid.New(), time.Hour
	must(t, schema.EnqueueSQL(t.Context(), tx, due, scheduled))
	for id, want := range map[uuid.UUID]producer.CancelResult{due.ID: producer.TooLate, scheduled.ID: producer.Cancelled, {}: producer.Unknown} {
		if got, err := schema.CancelSQL(t.Context(), tx, id); got != want {
			t.Errorf("%q, %v; want %s", got, err, want)
		}
	}
	if got, err := producer.CancelSQL(t.Context(), tx, due.ID); got != "" || err == nil {
		t.Errorf("in a schema that does not exist: %q, %v", got, err)
	}
}

// Two transactions cancel more events than a claim takes, in each state in which events can wait for their time.
func TestCancelStaysOpenPastTheEventsTime(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	const n = 120
	cancelling := map[string]*pgx.Conn{"commit": o.connect(), "rollback": o.connect()} // by the way in which the transaction ends
	for end, conn := range cancelling {
		o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, waits_for, ordering_key, holds_key)
			select 'a', '1', $1::text, '{}', state, case n when 1 then $1::text || state end, n = 1
			from unnest('{relay,time,schedule,capacity}'::text[]) state, generate_series(1, $2) n`, end, n/4)
		// For all other sessions the events' time has come. For this one it has not, so that cancel can't be too late.
		_, err := conn.Exec(t.Context(), "begin; update outbox.events set available_at = now() + interval '1 hour' where event_type = '"+end+"'")
		must(t, err)
		var cancelled int
		must(t, conn.QueryRow(t.Context(), `select count(*) filter (where outbox.cancel(id) = 'cancelled')
			from outbox.events where event_type = $1`, end).Scan(&cancelled))
		if cancelled != n {
			t.Fatalf("%d of %d events were cancelled", cancelled, n)
		}
	}
	c := o.consume()
	relay := o.relay(noScan, "--batch-size=20").ready()
	await := func(want int, condition string) {
		t.Helper()
		o.eventually(condition, func() bool { return o.count("select count(*) from outbox.events where "+condition) == want })
	}
	o.exec("select outbox.enqueue('a', '1', 'follower', '{}', ordering_key => ordering_key) from outbox.events where ordering_key <> ''")
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, waits_for)
		select 'a', '1', 'other', '{}', unnest('{relay,time,schedule,capacity}'::text[])`)
	await(4, "event_type = 'other' and status = 'PUBLISHED'")
	await(8, "waits_for = 'key'")

	must(t, cancelling["rollback"].PgConn().Exec(t.Context(), "rollback").Close())
	await(4+n+4, "status = 'PUBLISHED'")
	must(t, cancelling["commit"].PgConn().Exec(t.Context(), "commit").Close())
	await(4+n+8, "status = 'PUBLISHED'")
	await(n, "event_type = 'commit' and status = 'DISCARDED'")
	o.eventually("the others have arrived", func() bool { return c.events() == 4+n+8 })
	relay.stop()
}

func TestCancelRacesWithClaims(t *testing.T) {
	t.Parallel()
	r := newCancelRace(t)
	for r.answers[producer.Cancelled] < 1000 || r.answers[producer.TooLate] < 1000 {
		r.cancel(r.schedule())
	}
	r.check()
}

// PostgreSQL is killed as soon as an event of a round has arrived, so that it loses claims of events that were sent.
//
//test:slow waits for several restarts of PostgreSQL
func TestCancelWhilePostgreSQLIsKilled(t *testing.T) {
	t.Parallel()
	r := newCancelRace(t)
	r.o.exec("alter system set wal_writer_delay = '10s'")
	r.o.exec("select pg_reload_conf()")
	for kills, lostClaims := 0, 0; kills < 4 || lostClaims == 0; kills++ {
		for range 20 {
			r.cancel(r.schedule())
		}
		ids := r.schedule()
		open, err := r.writer.Begin(t.Context())
		must(t, err)
		_, err = producer.Cancel(t.Context(), open, ids[0]) // never committed
		must(t, err)
		last := ids[len(ids)-1]
		r.o.eventually("an event has arrived", func() bool { return r.consumer.has(last.String()) })
		must(t, r.postgres.Kill())
		r.signalRelays(syscall.SIGSTOP) // so that cancel comes before the second claim
		_ = open.Rollback(t.Context())
		must(t, r.postgres.Start(context.Background()))
		r.o.pool.Reset()
		r.writer.Reset()
		lostClaims += r.o.count("select count(*) from outbox.events where id = $1 and claimed_at is null", last)
		r.cancel(ids)
		r.signalRelays(syscall.SIGCONT)
	}
	r.check()
}

// cancelRace is a producer with the role outbox_writer that cancels events at about their time, while two relays run.
type cancelRace struct {
	o        *outbox
	postgres *stack.Server
	relays   []*process
	consumer *consumer
	writer   *pgxpool.Pool

	delay       time.Duration // adapts to the machine, so that the events of a round become due while they are cancelled
	answers     map[producer.CancelResult]int
	isCancelled map[uuid.UUID]bool // for all events
}

func newCancelRace(t *testing.T) *cancelRace {
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.migrateWithRoles()
	writer, err := pgxpool.New(t.Context(), o.as("shop", "outbox_writer"))
	must(t, err)
	t.Cleanup(writer.Close)
	limited := o.via(o.as("relay", "outbox_relay"), o.amqpURL)
	return &cancelRace{
		o: o, postgres: servers.Postgres, consumer: o.consume(), relays: []*process{limited.relay(noScan).ready(), limited.relay(noScan).ready()},
		writer: writer, delay: 20 * time.Millisecond, answers: map[producer.CancelResult]int{}, isCancelled: map[uuid.UUID]bool{},
	}
}

func (r *cancelRace) signalRelays(s syscall.Signal) {
	for _, relay := range r.relays {
		relay.signal(s)
	}
}

// schedule commits the events of one round. Some are bulk, and some have an ordering key, but not the last one.
func (r *cancelRace) schedule() (ids []uuid.UUID) {
	events := make([]producer.Event, 10)
	for i := range events {
		ids = append(ids, uuid.New())
		events[i] = producer.Event{
			ID: ids[i], AggregateType: "a", AggregateID: fmt.Sprint(rand.IntN(50)), EventType: "e", Payload: []byte("{}"),
			Delay: r.delay, Ordered: i%2 == 0, Bulk: rand.IntN(4) == 0,
		}
	}
	ctx := r.o.tb.Context()
	must(r.o.tb, pgx.BeginFunc(ctx, r.writer, func(tx pgx.Tx) error { return producer.Enqueue(ctx, tx, events...) }))
	return ids
}

// cancel cancels each event in a transaction of its own, and rolls some of these back.
func (r *cancelRace) cancel(ids []uuid.UUID) {
	t, ctx := r.o.tb, r.o.tb.Context()
	for _, id := range ids {
		tx, err := r.writer.Begin(ctx)
		must(t, err)
		answer, err := producer.Cancel(ctx, tx, id)
		commits := rand.IntN(4) > 0
		if commits {
			must(t, errors.Join(err, tx.Commit(ctx)))
		} else {
			must(t, errors.Join(err, tx.Rollback(ctx)))
		}
		r.answers[answer]++
		r.isCancelled[id] = commits && answer == producer.Cancelled
		if answer == producer.Cancelled {
			r.delay -= r.delay / 50
		} else {
			r.delay += r.delay / 50
		}
		if answer == producer.Unknown || r.delay < time.Microsecond || r.delay > stacktest.Timeout {
			t.Fatalf("the answer is %s with a delay of %s", answer, r.delay)
		}
	}
}

// check waits until all events are finished. No cancelled event may have arrived, and all others must.
func (r *cancelRace) check() {
	o := r.o
	o.tb.Logf("answers: %v, last delay: %s", r.answers, r.delay)
	o.eventually("all events are finished", func() bool {
		// An event that is held behind a cancelled one may need a scan (docs/producers.md). No other event may.
		o.exec("select outbox.wake_relays() from outbox.events where finished_at is null having bool_and(waits_for = 'key')")
		return o.count("select count(*) from outbox.events where finished_at is null") == 0
	})
	published := o.count("select count(*) from outbox.events where status = 'PUBLISHED'")
	o.eventually("the published events have arrived", func() bool { return r.consumer.events() >= published })
	for id, isCancelled := range r.isCancelled {
		if hasArrived := r.consumer.has(id.String()); hasArrived == isCancelled {
			o.tb.Errorf("event %s: cancelled %t, arrived %t", id, isCancelled, hasArrived)
		}
	}
}
