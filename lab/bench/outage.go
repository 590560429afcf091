package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	outageKeys   = 100
	outageEvents = 2 * defaultPrefetch // during the outage, so the prefetch is full after half of it
)

// A success deletes the event's row in inbox_failures. So a trigger keeps each version of these rows.
const outageTables = `
	create table effects (position bigserial, consumer text, event_id uuid, at timestamptz default clock_timestamp());
	create table failures (like outbox.inbox_failures);
	create function keep_failure() returns trigger language plpgsql
		as 'begin insert into public.failures select new.*; return null; end';
	create trigger keep after insert or update on outbox.inbox_failures for each row execute function keep_failure()`

// outage lets the service that the handlers call answer 503 for -duration, with two processes of each consumer.
func outage(ctx context.Context, b *bench) error {
	if err := b.installLanguages(ctx); err != nil {
		return err
	}
	var isDown atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if isDown.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer service.Close()
	return b.withConsumers(ctx, slices.Repeat(languages, 2), func(g *consumerGroup) error {
		if err := g.exec(ctx, outageTables); err != nil {
			return err
		}
		traffic := startBackground(ctx, g.sendSteadily)
		if err := g.awaitTrue(ctx, "select count(distinct consumer) = $1 from effects", len(languages)); err != nil {
			return errors.Join(err, traffic.stop())
		}
		isDown.Store(true)
		b.log("RabbitMQ %s; the service is down for %s", g.broker.Properties["version"], b.length())
		errs := []error{kit.Sleep(ctx, b.length())}
		status := g.logStatus(ctx, "at the end of the outage")
		returned := time.Now()
		isDown.Store(false)

		errs = append(errs, kit.Sleep(ctx, min(b.length()/4, time.Minute)), traffic.stop())
		errs = append(errs, g.awaitTrue(ctx, "select count(*) = $1 * (select count(*) from outbox.events) from outbox.inbox", len(languages)))
		ctx := context.WithoutCancel(ctx) // so that an interrupted run has results, too
		g.logStatus(ctx, "afterwards")
		for _, p := range g.processes {
			b.log("%s, process %d, has logged %d lines:\n%s", p.Name, p.PID(), len(p.Log()), summarizeLog(p))
		}
		for _, l := range languages {
			errs = append(errs, g.reportOutage(ctx, l.name, returned))
			if !strings.Contains(status, l.name) {
				errs = append(errs, fmt.Errorf("status has not named %s during the outage", l.name))
			}
		}
		b.report.add("consumer processes that have ended", "", float64(len(g.died)), 0, atMost(0)) // close returns the errors
		return errors.Join(errs...)
	}, "SERVICE_URL="+service.URL)
}

// sendSteadily inserts single events on a connection of its own, until ctx is done.
func (g *consumerGroup) sendSteadily(ctx context.Context) error {
	return kit.WithConn(ctx, g.databaseURL, func(conn *pgx.Conn) (err error) {
		writer, ticks := sandbox{db: conn}, time.Tick(g.bench.length()/outageEvents)
		for n := 0; err == nil && ctx.Err() == nil; n++ {
			err = writer.send(context.WithoutCancel(ctx), "call", n, 1, outageKeys)
			<-ticks
		}
		return err
	})
}

// logStatus logs and returns the output of `outbox-relay status`.
func (g *consumerGroup) logStatus(ctx context.Context, when string) string {
	cmd := exec.CommandContext(ctx, g.bench.relay, "status")
	cmd.Env = child.Environment("DATABASE_URL=" + g.databaseURL)
	out, _ := cmd.CombinedOutput() // the exit code is logged
	g.bench.log("outbox-relay status %s (%s):\n%s", when, cmd.ProcessState, out)
	return string(out)
}

// outageResults returns the figures of the consumer $1, and whether each must be 0. The service has returned at $2.
const outageResults = `
	with own as (
		select f.event_id, e.created_at, extract(epoch from f.at - $2) as seconds,
			(e.payload->>'n')::int - lag((e.payload->>'n')::int) over (partition by e.ordering_key order by f.position) as step
		from effects f join outbox.events e on e.id = f.event_id where f.consumer = $1),
	failed as (select * from failures where consumer = $1)
	select name, unit, coalesce(value::float8, 'NaN'), must_be_zero from (values
		('events', '', (select count(*) from outbox.events), false),
		('attempts that found the service unavailable', '', (select count(waiting_since) from failed), false),
		('events without an effect', '', (select count(*) from outbox.events where id not in (select event_id from own)), true),
		('repeated effects', '', (select count(*) - count(distinct event_id) from own), true),
		('effects out of order', '', (select count(*) from own where step < 0), true),
		('events with a counted attempt', '', (select count(distinct event_id) from failed where attempts > 0), true),
		('events still waiting or failing', '', (select count(*) from outbox.inbox_failures where consumer = $1), true),
		('dead letters', '', $3::int, true),
		('from the return to the first effect', 's', (select min(seconds) from own where seconds > 0), false),
		('until no event is waiting', 's', (select max(seconds) from own where event_id in (select event_id from failed)), false),
		('until the backlog is done', 's', (select max(seconds) from own where created_at < $2), false)
	) as results (name, unit, value, must_be_zero)`

// reportOutage adds the figures of a consumer to the report, and returns an error for the wrong ones.
func (g *consumerGroup) reportOutage(ctx context.Context, consumer string, returned time.Time) error {
	dead, problems := g.ch.QueueDeclarePassive(consumer+".dead", true, false, false, false, nil)
	var f figure
	var mustBeZero bool
	rows, _ := g.db.Query(ctx, outageResults, consumer, returned, dead.Messages) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&f.name, &f.unit, &f.value, &mustBeZero}, func() error {
		f.goal = noGoal
		if mustBeZero {
			f.goal = atMost(0)
			if f.value != 0 {
				problems = errors.Join(problems, fmt.Errorf("%s has %.0f %s", consumer, f.value, f.name))
			}
		}
		g.bench.report.add(consumer+", "+f.name, f.unit, f.value, 0, f.goal)
		return nil
	})
	return errors.Join(problems, err)
}

var wordWithDigit = regexp.MustCompile(`\S*\d\S*`)

// summarizeLog returns the first line of each kind with its count. Lines of a kind differ only in times, ids and numbers.
func summarizeLog(p *child.Process) string {
	var lines []string
	counts := map[string]int{}
	for _, line := range p.Log() {
		kind := wordWithDigit.ReplaceAllString(line, "")
		if counts[kind]++; counts[kind] == 1 {
			lines = append(lines, line)
		}
	}
	for i, line := range lines {
		lines[i] = fmt.Sprintf("%6d × %s", counts[wordWithDigit.ReplaceAllString(line, "")], line)
	}
	return strings.Join(lines, "\n")
}
