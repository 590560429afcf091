package crash

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// pause is the average pause between two orders while the latency is measured.
const pause = 100 * time.Millisecond

// cost contains the measured costs of a scheme.
type cost struct {
	latencies  []time.Duration // from just before COMMIT until the message arrives
	statements float64         // per minute while there are no orders; NaN if not counted
}

// measure measures all experiments at the same time: first without orders, and then with one customer for each.
func (l *lab) measure(ctx context.Context) (map[*experiment]*cost, error) {
	costs := map[*experiment]*cost{}
	for _, s := range l.experiments {
		costs[s] = &cost{statements: math.NaN()}
		if err := s.startRelay(ctx, s.databaseURL, l.servers.AMQPURL); err != nil {
			return nil, err
		}
	}
	if err := kit.Exec(ctx, l.servers.DatabaseURL, "create extension pg_stat_statements"); err != nil {
		l.report.printf("Idle load is left out, because it needs pg_stat_statements: %v", err)
	} else if err := l.measureIdle(ctx, costs); err != nil {
		return nil, err
	}
	l.report.printf("Ordering for %s, about ten times a second, by every scheme at the same time ...", l.Window)
	g, ctx := errgroup.WithContext(ctx)
	for s, c := range costs {
		g.Go(func() (err error) {
			c.latencies, err = s.latencies(ctx, l.Window)
			return err
		})
	}
	return costs, g.Wait()
}

func (l *lab) measureIdle(ctx context.Context, costs map[*experiment]*cost) error {
	const quietTime = 8 * time.Second // outbox-relay is idle six to seven seconds after its start
	l.report.printf("Nobody orders for %s ...", quietTime+l.Window)
	if err := kit.Sleep(ctx, quietTime); err != nil {
		return err
	}
	began := time.Now()
	before, err := l.statements(ctx)
	if err != nil {
		return err
	}
	if err := kit.Sleep(ctx, l.Window); err != nil {
		return err
	}
	after, err := l.statements(ctx)
	if err != nil {
		return err
	}
	minutes := time.Since(began).Minutes()
	for s, c := range costs {
		c.statements = (after[s.name] - before[s.name]) / minutes
	}
	return nil
}

// statements returns the total number of executed statements for each database. The experiments' own pools run none while they are idle.
func (l *lab) statements(ctx context.Context) (counts map[string]float64, err error) {
	err = kit.WithConn(ctx, l.servers.DatabaseURL, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `select json_object_agg(datname, calls) from (
			select datname, sum(calls) as calls from pg_stat_statements s join pg_database d on d.oid = s.dbid group by datname) sums`).Scan(&counts)
	})
	return counts, err
}

// latencies sends orders for the given time, and returns the latency of each.
func (s *experiment) latencies(ctx context.Context, length time.Duration) ([]time.Duration, error) {
	var sent []time.Time
	var numbers []string
	for until := time.Now().Add(length); time.Now().Before(until); _ = kit.Sleep(ctx, rand.N(2*pause)) {
		number, at := fmt.Sprintf("measured %d", len(numbers)), new(time.Time)
		if err := s.service.call(ctx, "Take", Order{number, noCrash}, at); err != nil {
			return nil, err
		}
		sent, numbers = append(sent, *at), append(numbers, number)
	}
	if err := s.awaitDelivery(ctx, numbers); err != nil {
		return nil, err
	}
	var took []time.Duration
	for i, number := range numbers {
		took = append(took, s.arrivalsOf(number)[0].Sub(sent[i]))
	}
	return took, nil
}
