package crash

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// pause is the average pause between two orders while the latency is measured.
const pause = 100 * time.Millisecond

// cost contains the measured costs of a scheme.
type cost struct {
	latencies  []time.Duration // from just before COMMIT until the message arrives, in ascending order
	statements float64         // per minute while there are no orders; NaN if not counted
}

// measure measures all experiments at the same time: first without orders, and then with one customer for each.
func (l *lab) measure(ctx context.Context) (map[*experiment]*cost, error) {
	costs := map[*experiment]*cost{}
	for _, s := range l.experiments {
		costs[s] = &cost{statements: math.NaN()}
		if err := s.startRelay(ctx, s.databaseURL, s.amqpURL); err != nil {
			return nil, err
		}
	}
	if l.statementsCounted {
		if err := l.measureIdle(ctx, costs); err != nil {
			return nil, err
		}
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
	if err := sleep(ctx, quietTime); err != nil {
		return err
	}
	began := time.Now()
	before, err := l.statements(ctx)
	if err != nil {
		return err
	}
	if err := sleep(ctx, l.Window); err != nil {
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

// enableCounting reports whether the number of statements can be read from pg_stat_statements.
func (l *lab) enableCounting(ctx context.Context) bool {
	_, err := l.counterExperiment().db.Exec(ctx, "create extension pg_stat_statements")
	if err == nil {
		_, err = l.statements(ctx) // fails if the module is not loaded
	}
	return err == nil
}

// counterExperiment returns the experiment whose database has the extension. Its scheme has no relay, so that the queries of the laboratory
// are not counted for a relay.
func (l *lab) counterExperiment() *experiment { return l.experiments[0] }

// statements returns the total number of executed statements for each database.
func (l *lab) statements(ctx context.Context) (map[string]float64, error) {
	rows, err := l.counterExperiment().db.Query(ctx,
		"select datname, sum(calls)::float8 from pg_stat_statements s join pg_database d on d.oid = s.dbid "+
			"where query not like '%pg_stat_statements%' group by datname")
	if err != nil {
		return nil, fmt.Errorf("counting statements: %w", err)
	}
	statementsCounted := map[string]float64{}
	var name string
	var n float64
	for rows.Next() {
		if err := rows.Scan(&name, &n); err != nil {
			return nil, err
		}
		statementsCounted[name] = n
	}
	return statementsCounted, rows.Err()
}

// latencies sends orders for the given time, and returns the latency of each in ascending order.
func (s *experiment) latencies(ctx context.Context, length time.Duration) ([]time.Duration, error) {
	sent := map[string]time.Time{}
	var numbers []string
	for until := time.Now().Add(length); time.Now().Before(until); {
		number := fmt.Sprintf("measured %d", len(numbers))
		answer, err := s.service.order(number, noCrash)
		if err != nil {
			return nil, err
		}
		r, err := waitFor(ctx, answer)
		if err != nil {
			return nil, err
		}
		sent[number], numbers = r.Sent, append(numbers, number)
		if err := sleep(ctx, rand.N(2*pause)); err != nil {
			return nil, err
		}
	}
	if err := s.consumer.waitFor(ctx, numbers...); err != nil {
		return nil, err
	}
	var took []time.Duration
	for _, number := range numbers {
		took = append(took, s.consumer.delivery(number).first.Sub(sent[number]))
	}
	slices.Sort(took)
	return took, nil
}

// percentile returns a percentile by the nearest-rank method. sorted must not be empty.
func percentile(sorted []time.Duration, p float64) time.Duration {
	return sorted[max(0, int(math.Ceil(p*float64(len(sorted))))-1)]
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
