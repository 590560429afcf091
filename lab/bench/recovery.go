package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/child"
	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	recoveryRoundTrip = 25 * time.Millisecond // between the relays and PostgreSQL
	recoveryRate      = 20                    // events a second, in all outboxes together
	recoveryWindow    = 5 * time.Second       // the time over which the delay of events is averaged
	recoveryTimeout   = 90 * time.Second
	scrapeInterval    = 15 * time.Second
)

// recoveryLayout is a number of outboxes in one database, and of the relays that serve them.
type recoveryLayout struct{ outboxes, relays int }

// The rules of the relay's connection pool change above 16 outboxes.
var recoveryLayouts = []recoveryLayout{{1, 1}, {1, 2}, {16, 2}, {17, 2}, {manyTenants, 1}, {manyTenants, 2}}

// part returns a name such as "200-standby-stall".
func (l recoveryLayout) part(c overloadCause) string {
	if l.relays == 1 {
		return fmt.Sprint(l.outboxes, "-alone-", c.name)
	}
	return fmt.Sprint(l.outboxes, "-standby-", c.name)
}

func recoveryParts() (names []string) {
	for _, l := range recoveryLayouts {
		for _, c := range overloadCauses {
			names = append(names, l.part(c))
		}
	}
	return names
}

// recovery overloads relays in several ways, and measures how soon they catch up when the cause is gone.
func recovery(ctx context.Context, b *bench) error {
	for _, l := range recoveryLayouts {
		causes := slices.DeleteFunc(slices.Clone(overloadCauses), func(c overloadCause) bool {
			return !b.parts.MatchString(l.part(c))
		})
		if len(causes) == 0 {
			continue
		}
		err := b.withInstallation(ctx, layout{schemas: l.outboxes}, func(in *installation) error {
			return (&recoveryRun{installation: in, layout: l}).run(ctx, causes)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// recoveryRun is an installation with running relays and steady traffic.
type recoveryRun struct {
	*installation
	layout   recoveryLayout
	role     string       // the login of the relays
	proxy    *stack.Proxy // between the relays and PostgreSQL
	relays   []*child.Relay
	consumer *consumer
	written  atomic.Int64 // number of events whose INSERT has begun
}

// run starts the relays and the traffic, and measures one cause after another.
func (r *recoveryRun) run(ctx context.Context, causes []overloadCause) (err error) {
	sb := r.sandbox
	if r.consumer, err = sb.consume(sb.name, 1_000_000); err != nil {
		return err
	}
	defer r.consumer.stop()
	if err := r.startProxy(ctx); err != nil {
		return err
	}
	defer r.proxy.Close()
	for range r.layout.relays {
		relay, err := child.StartRelay(sb.bench.relay, sb.bench.dir, sb.bench.nextName(),
			func(err error) { sb.bench.log("%v", err) },
			"DATABASE_URL="+r.proxy.URL, "AMQP_URL="+sb.amqpURL, "OUTBOX_EXCHANGE="+sb.name, "OUTBOX_SCHEMA=outbox*")
		if err != nil {
			return err
		}
		defer relay.Kill()
		r.relays = append(r.relays, relay)
		if err := errors.Join(relay.WaitUntilReady(ctx, len(r.schemas)), kit.Sleep(ctx, recoveryWindow)); err != nil {
			return err
		}
	}
	r.proxy.SetDelay(recoveryRoundTrip)
	stopWriting, stopScraping := startBackground(ctx, r.write), startBackground(ctx, r.scrape)
	r.meanDelay(ctx, 4*recoveryWindow) // the warm-up
	before := r.meanDelay(ctx, 2*recoveryWindow)
	name := r.layout.part(overloadCause{name: "calm"})
	sb.bench.report.add(name+", mean delay", "ms", before, 0, atMost(kit.Milliseconds(8*recoveryRoundTrip)))
	for _, c := range causes {
		if err == nil {
			err = r.measure(ctx, c, before)
		}
	}
	if err := errors.Join(err, stopWriting(), stopScraping()); err != nil {
		return err
	}
	return r.consumer.await(ctx, int(r.written.Load()))
}

// startProxy starts the proxy, with the URL of a new role. A superuser would have no limit on connections.
func (r *recoveryRun) startProxy(ctx context.Context) error {
	r.role = r.sandbox.name
	if err := r.sandbox.exec(ctx, "create role "+r.role+" login password 'secret' in role current_user"); err != nil {
		return err
	}
	u, err := url.Parse(r.sandbox.databaseURL)
	if err != nil {
		return err
	}
	u.User = url.UserPassword(r.role, "secret")
	r.proxy, err = stack.NewProxy(u.String())
	return err
}

// write inserts recoveryRate events a second into random outboxes, until ctx is done.
func (r *recoveryRun) write(ctx context.Context) error {
	inserts := r.forEachSchema(insertEvent)
	return kit.WithConn(ctx, r.sandbox.databaseURL, func(conn *pgx.Conn) (err error) {
		for next := now(); err == nil && kit.Sleep(ctx, next-now()) == nil; next += time.Second / recoveryRate {
			_, err = conn.Exec(context.WithoutCancel(ctx), inserts[rand.N(len(inserts))], r.nextPayload())
		}
		return err
	})
}

func (r *recoveryRun) nextPayload() []byte { return payload(int(r.written.Add(1) - 1)) }

// scrape reads the metrics regularly, as Prometheus would, until ctx is done.
func (r *recoveryRun) scrape(ctx context.Context) (err error) {
	for err == nil && kit.Sleep(ctx, scrapeInterval) == nil {
		for _, relay := range r.relays {
			_, scrapeErr := relay.Metrics()
			err = cmp.Or(err, scrapeErr)
		}
	}
	return err
}

// meanDelay waits for length, and returns the mean delay of events during that time, in milliseconds. By Little's law
// that is the mean number of events on their way, divided by their rate. So events that never arrive count, too.
func (r *recoveryRun) meanDelay(ctx context.Context, length time.Duration) float64 {
	var behind, samples float64
	for end := now() + length; now() < end && kit.Sleep(ctx, rand.N(20*time.Millisecond)) == nil; samples++ {
		behind += float64(r.written.Load() - r.consumer.unique.Load())
	}
	return 1000 * behind / samples / recoveryRate
}

// measure applies a cause, and waits until the mean delay is near before again.
func (r *recoveryRun) measure(ctx context.Context, c overloadCause, before float64) error {
	b, name := r.sandbox.bench, r.layout.part(c)
	takeovers, connections := r.countTakeovers(), r.proxy.Accepted()
	if err := c.apply(r, ctx, name); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	ended := now()
	for ctx.Err() == nil && now()-ended < recoveryTimeout {
		delay := r.meanDelay(ctx, recoveryWindow)
		b.log("%s: mean delay %.0f ms (before: %.0f), %d takeovers", name, delay, before, r.countTakeovers()-takeovers)
		if delay <= 1.5*before {
			break
		}
	}
	b.report.add(name+", back at the earlier delay within", "s", (now() - ended).Seconds(), 0, atMost(60))
	b.report.add(name+", mean delay afterwards, against before", "ms", r.meanDelay(ctx, recoveryWindow), before, noGoal)
	b.report.add(name+", takeovers", "", float64(r.countTakeovers()-takeovers), 0, noGoal)
	b.report.add(name+", attempts to connect", "", float64(r.proxy.Accepted()-connections), 0, noGoal)
	dead, err := r.countEvents(ctx, "status = 'DEAD'")
	b.report.add(name+", DEAD events", "", float64(dead), 0, atMost(0))
	return err
}

func (r *recoveryRun) countTakeovers() (n int) {
	for _, relay := range r.relays {
		n += strings.Count(fmt.Sprint(relay.Log()), "this relay owns the outbox")
	}
	return n
}

// countEvents returns the number of events in all outboxes that meet a condition.
func (r *recoveryRun) countEvents(ctx context.Context, condition string) (total int, err error) {
	for _, query := range r.forEachSchema("select count(*) from outbox.events where " + condition) {
		var n int
		if err := r.sandbox.db.QueryRow(ctx, query).Scan(&n); err != nil {
			return 0, err
		}
		total += n
	}
	return total, nil
}
