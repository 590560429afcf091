package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// overloadCause is a way to overload the relays of the scenario recovery.
type overloadCause struct {
	name string
	// apply returns when the cause is gone. It may add figures to the report, whose names begin with part.
	apply func(r *recoveryRun, ctx context.Context, part string) error
}

var overloadCauses = []overloadCause{
	{"burst", (*recoveryRun).burst},
	{"stall", (*recoveryRun).stall},
	{"slow", (*recoveryRun).slowDown},
	{"limit", (*recoveryRun).limitConnections},
	{"cpu", (*recoveryRun).takeCPU},
	{"queue", (*recoveryRun).fillNotificationQueue},
}

// burst commits one event to each outbox at the same moment, and waits until all of these are PUBLISHED.
func (r *recoveryRun) burst(ctx context.Context, part string) (err error) {
	batch := &pgx.Batch{}
	for _, insert := range r.forEachSchema(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
		values ('order', 'burst', 'order.created', $1)`) {
		batch.Queue(insert, r.nextPayload())
	}
	if err := r.sandbox.db.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	committed := now()
	for waiting := 1; err == nil && waiting > 0 && now()-committed < recoveryTimeout; {
		time.Sleep(250 * time.Millisecond)
		waiting, err = r.countEvents(ctx, "aggregate_id = 'burst' and status <> 'PUBLISHED'")
	}
	r.sandbox.bench.report.add(part+", all PUBLISHED within", "s", (now() - committed).Seconds(), 0, atMost(10))
	return err
}

// stall lets nothing pass between the relays and PostgreSQL, for just less than the timeout of a claim.
func (r *recoveryRun) stall(ctx context.Context, _ string) error {
	r.proxy.Stall()
	return errors.Join(kit.Sleep(ctx, 14*time.Second), r.proxy.Resume())
}

// slowDown makes each round trip to PostgreSQL six times as long.
func (r *recoveryRun) slowDown(ctx context.Context, part string) error {
	r.proxy.SetDelay(6 * recoveryRoundTrip)
	defer r.proxy.SetDelay(recoveryRoundTrip)
	r.reportDelayMeanwhile(ctx, part)
	return nil
}

// limitConnections closes the connections of the relays, and allows them only four together.
func (r *recoveryRun) limitConnections(ctx context.Context, part string) error {
	err := kit.Exec(ctx, r.sandbox.databaseURL, "alter role "+r.role+" connection limit 4",
		"select pg_terminate_backend(pid) from pg_stat_activity where usename = '"+r.role+"'")
	if err != nil {
		return err
	}
	r.reportDelayMeanwhile(ctx, part)
	return r.sandbox.exec(ctx, "alter role "+r.role+" connection limit -1")
}

func (r *recoveryRun) takeCPU(ctx context.Context, part string) error {
	return r.sandbox.bench.besideBusyProcesses(func() error {
		r.reportDelayMeanwhile(ctx, part)
		return nil
	})
}

// fillNotificationQueue fills a quarter of the queue, which takes 2 GB of disk. Then neither writers nor relays notify.
func (r *recoveryRun) fillNotificationQueue(ctx context.Context, part string) error {
	otherDatabase := r.sandbox.bench.stack.DatabaseURL
	return kit.WithConn(ctx, otherDatabase, func(listener *pgx.Conn) error {
		// A session reads no notifications during a transaction, so they stay in the queue until it disconnects.
		if _, err := listener.Exec(ctx, "listen other; commit; begin"); err != nil {
			return err
		}
		err := kit.Exec(ctx, otherDatabase, `do $$ begin
			while pg_notification_queue_usage() < 0.25 loop
				perform pg_notify('other', n || repeat('x', 7900)) from generate_series(1, 1000) n;
				commit;
			end loop; end $$`)
		if err != nil {
			return err
		}
		_ = kit.Sleep(ctx, 20*time.Second) // until the relays have noticed it, and poll
		r.reportDelayMeanwhile(ctx, part)

		// While PostgreSQL deletes the queue's files, the writer is blocked, so that the delay of events would seem low.
		began := now()
		_ = listener.Close(ctx)
		err = r.sandbox.exec(ctx, `do $$ begin
			while pg_notification_queue_usage() > 0.01 loop perform pg_sleep(0.1); end loop; end $$`)
		r.sandbox.bench.log("%s: emptying the queue took %s", part, (now() - began).Round(time.Millisecond))
		return err
	})
}

// reportDelayMeanwhile waits for -duration, and adds the mean delay of that time to the report.
func (r *recoveryRun) reportDelayMeanwhile(ctx context.Context, part string) {
	b := r.sandbox.bench
	b.report.add(part+", mean delay meanwhile", "ms", r.meanDelay(ctx, b.length()), 0, noGoal)
}
