package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	// The system has recovered when no waiting event has been older than maxHealthyAge for healthyInterval. The interval is longer, because
	// the events of a killed relay need a moment until they are seen as waiting.
	maxHealthyAge   = time.Second
	healthyInterval = 1500 * time.Millisecond
	// recoveryTimeout is the maximum time until the relays have published the waiting events. It allows for the timeout of a stalled
	// connection and a takeover.
	recoveryTimeout = 90 * time.Second
	// maxDelay is the maximum age of a waiting event after recoveryTimeout. It is more than maxHealthyAge, because the machine may be busy.
	maxDelay = 30 * time.Second
	// consumersTimeout is the maximum time until the consumers have handled them, and the system has recovered. It is longer, because a
	// busy machine slows down the consumers.
	consumersTimeout = 10 * time.Minute
)

// episode is one fault, or two at the same time, and the recovery from it.
type episode struct {
	kinds    []string
	cost     cost
	outbox   string // name of the only outbox that it has hit; empty if it may have hit all
	from, to time.Time
	recovery time.Duration // time from to until the system had recovered; negative if the test did not wait
}

func (ep *episode) name() string { return strings.Join(ep.kinds, " + ") }

// injectFaults runs one episode after another, until the duration is over or interrupted is done. It always finishes a fault, so that the
// servers work again. It returns an error if the system does not recover, or if the test can't continue.
func (w *harness) injectFaults(ctx, interrupted context.Context) error {
	until := time.Now().Add(w.o.duration)
	random := rand.New(rand.NewPCG(w.o.seed, 0))
	remaining := &faultDeck{random: random, options: w.o}
	for n := uint64(1); time.Now().Before(until) && interrupted.Err() == nil; n++ {
		together := remaining.next()
		skipRecovery, pause := random.IntN(4) == 0, randomBetween(random, 500*time.Millisecond, 3*time.Second)
		e, err := w.inject(ctx, together, n)
		if err == nil && (!skipRecovery || len(together) > 1) {
			if e.recovery, err = w.waitForRecovery(interrupted, e.to); err == nil {
				w.recordRecovery()
				w.logf("recovered %s after the end of: %s", e.recovery.Round(10*time.Millisecond), e.name())
			} else if interrupted.Err() != nil {
				e.recovery, err = -1, nil
			}
		}
		w.episodes = append(w.episodes, e)
		if err != nil {
			return err
		}
		_ = kit.Sleep(interrupted, pause)
	}
	return nil
}

// faultDeck returns faults in random order, like cards from a deck: each kind once before any is repeated.
type faultDeck struct {
	random    *rand.Rand
	options   options
	remaining []fault
}

// next returns one fault, or two with different targets.
func (d *faultDeck) next() []fault {
	together := []fault{d.take()}
	if d.random.IntN(2) == 0 {
		if second := d.take(); second.canJoin(together[0]) {
			together = append(together, second)
		} else {
			d.remaining = append(d.remaining, second)
		}
	}
	return together
}

// canJoin reports whether the two faults may happen at the same time.
func (f fault) canJoin(other fault) bool {
	return f.target != other.target && f.target != everything && other.target != everything
}

func (d *faultDeck) take() fault {
	if len(d.remaining) == 0 {
		d.remaining = d.options.faults()
		d.random.Shuffle(len(d.remaining), func(i, j int) { d.remaining[i], d.remaining[j] = d.remaining[j], d.remaining[i] })
	}
	f := d.remaining[0]
	d.remaining = d.remaining[1:]
	return f
}

// faults returns the faults that the options select.
func (o *options) faults() []fault {
	all := slices.Clone(faults)
	if o.cluster {
		all = append(all, clusterFaults...)
	}
	if o.quiet > 0 {
		all = append(all, slowFaults...)
	}
	return slices.DeleteFunc(all, func(f fault) bool { return !strings.Contains(f.kind, o.only) })
}

// inject runs one or two faults, and waits until they are over.
func (w *harness) inject(ctx context.Context, together []fault, n uint64) (episode, error) {
	e := episode{from: time.Now(), recovery: -1}
	errs := make([]error, len(together))
	var over sync.WaitGroup
	for i, f := range together {
		e.kinds, e.cost = append(e.kinds, f.kind), e.cost.plus(f.cost)
		hit := &impact{}
		w.impacts = append(w.impacts, hit)
		over.Go(func() {
			r := rand.New(rand.NewPCG(w.o.seed, 1000+2*n+uint64(i)))
			if i > 0 {
				_ = kit.Sleep(ctx, randomUpTo(r, 2*time.Second))
			}
			errs[i] = f.injectInto(ctx, w, r, hit, len(together) == 1)
		})
	}
	over.Wait()
	e.to = time.Now()
	return e, errors.Join(errs...)
}

// injectInto runs the fault, and records in hit what it has hit.
func (f fault) injectInto(ctx context.Context, w *harness, r *rand.Rand, hit *impact, isAlone bool) error {
	o, name := pick(r, w.outboxes[:w.o.outboxes]), f.kind // not a quiet one, where a fault would hit few events
	if f.kind == databaseSlow {
		o = w.outboxes[0]
	}
	if f.target == database || f.target == databaseLinks || f.target == pauses {
		name += fmt.Sprintf(" (%s, server %d)", o.name, o.server+1)
	}
	hit.from = time.Now()
	hit.outboxes = w.outboxesHitBy(f, o)
	logf := func(format string, args ...any) { w.logf(name+": "+format, args...) }
	defer logf("over")
	if err := f.inject(ctx, &faultEnv{harness: w, outbox: o, impact: hit, isAlone: isAlone, logf: logf}, r); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// waitForRecovery waits until the system has recovered. It returns the time from since, the end of the faults, until the beginning of the
// healthy interval.
func (w *harness) waitForRecovery(ctx context.Context, since time.Time) (time.Duration, error) {
	w.ledger.recovering.Store(true)
	defer w.ledger.recovering.Store(false)
	well := time.Now()
	for {
		age, number := w.ledger.oldest()
		switch now := time.Now(); {
		case age >= maxHealthyAge:
			well = now
		case now.Sub(well) >= healthyInterval:
			return max(well.Sub(since), 0), nil
		}
		if passed := time.Since(since); passed > recoveryTimeout && age > maxDelay || passed > consumersTimeout {
			published, err := w.published(ctx, number)
			if err != nil {
				return passed, fmt.Errorf("looking up number %d, which has waited for %s: %w", number, age.Round(time.Millisecond), err)
			}
			if !published || passed > consumersTimeout {
				return passed, fmt.Errorf("number %d has waited for %s, and the last fault ended %s ago (published: %t)",
					number, age.Round(time.Millisecond), passed.Round(time.Second), published)
			}
		}
		if err := kit.Sleep(ctx, 20*time.Millisecond); err != nil {
			return 0, err
		}
	}
}

// published reports whether the event is marked as published. It is true for number 0, which no event has.
func (w *harness) published(ctx context.Context, number int) (published bool, err error) {
	o := w.ledger.outboxOf(number)
	if o == nil {
		return true, nil
	}
	err = kit.WithConn(ctx, o.databaseURL, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `select not exists (select from events
			where aggregate_id = $1::bigint::text and status <> 'PUBLISHED')`, number).Scan(&published)
	})
	return published, err
}
