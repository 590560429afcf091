package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// compareHighestRate finds the highest rate of transactions with one event each that the relay keeps up with. The writers begin at full
// speed. As long as the relay falls behind, the rate is lowered by a fifth.
func compareHighestRate(ctx context.Context, b *bench, build outbox) (figures []figure, err error) {
	const writers = 32
	const maxLag = 100 // milliseconds, for the median of the last fifth of the events
	length := b.length()
	err = b.withFlow(ctx, build, maxCommits, func(f *flow) error {
		app := application{databaseURLs: []string{f.sandbox.databaseURL}, inserts: []string{insertEvent}, conns: writers, numbers: new(atomic.Int64)}
		var fullSpeed float64
		for rate := 0; ; {
			done, lags, err := f.runApplication(ctx, app, rate, length/10, length)
			if err != nil {
				return err
			}
			committed := float64(len(done)) / length.Seconds()
			fullSpeed = max(fullSpeed, committed)
			b.log("%s, %.0f commits/s: %s", build.name(), committed, formatPercentiles(lags))
			if median(streamResult{lags: lags}.lastFifth()) < maxLag {
				figures = []figure{
					{"highest rate of single commits that the relay keeps up with", "/s", committed, noGoal},
					{"at that rate, from BEGIN to the consumer, p99", "ms", kit.Percentile(lags, 99), noGoal},
					{"32 writers at full speed beside the relay", "/s", fullSpeed, noGoal},
				}
				return nil
			}
			if rate = int(committed * 0.8); rate == 0 {
				return errors.New("the relay keeps up with no rate")
			}
		}
	})
	return figures, err
}

// besideLiveEvents writes live events for length, and meanwhile calls step again and again. It returns the times of their inserts.
func (sb *sandbox) besideLiveEvents(ctx context.Context, live stream, length time.Duration, step func() error) (inserted []time.Duration, err error) {
	var writers errgroup.Group
	writers.Go(func() (err error) {
		inserted, err = sb.writeStream(ctx, live, liveType, length)
		return err
	})
	end := now() + length
	for err = kit.Sleep(ctx, connectDuration); err == nil && now() < end; {
		err = step()
	}
	err = errors.Join(err, writers.Wait())
	return inserted, err
}

// compareScheduled measures how long after its time a scheduled event arrives. Only one waits at a time, and it is due 20 to 200 ms after
// its insert, so that the relay has to notice each by itself, and soon.
func compareScheduled(name string, live stream) measureBuild {
	return func(ctx context.Context, b *bench, build outbox) ([]figure, error) {
		const minDelay = 20 * time.Millisecond
		length := b.length()
		var lags []float64
		err := b.withTwoQueues(ctx, build, nil, live.events(length), int(length/minDelay)+1, func(f *flow, scheduled *consumer) error {
			_, err := f.sandbox.besideLiveEvents(ctx, live, length, func() error {
				n := len(lags)
				due := now() + minDelay + rand.N(9*minDelay)
				err := f.sandbox.exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, available_at)
					values ('order', 'order-42', $1, $2, $3)`, loadType, payload(n), processStart.Add(due))
				if err != nil {
					return err
				}
				if err := scheduled.await(ctx, n+1); err != nil {
					return err
				}
				lags = append(lags, kit.Milliseconds(scheduled.at[n]-due))
				return nil
			})
			return err
		})
		return []figure{
			{name + ", late by, p50", "ms", kit.Percentile(lags, 50), noGoal},
			{name + ", late by, max", "ms", kit.Percentile(lags, 100), noGoal},
		}, err
	}
}

// comparePause measures how soon a pause stops live events. Pauses of their type and of the whole outbox alternate.
func comparePause(ctx context.Context, b *bench, build outbox) ([]figure, error) {
	const pauseDuration = 250 * time.Millisecond // and as long between two pauses
	type pause struct{ from, to time.Duration }
	var pauses []pause
	var lastArrival time.Duration // the longest time from the start of a pause to an arrival during it
	var passed int                // events that were inserted during a pause, and arrived during it
	length := b.length()
	err := b.withFlow(ctx, build, liveEvents.events(length), func(f *flow) error {
		inserted, err := f.sandbox.besideLiveEvents(ctx, liveEvents, length, func() error {
			eventType := []any{liveType, nil}[len(pauses)%2]
			time.Sleep(pauseDuration)
			err := f.sandbox.exec(ctx, "select outbox.pause($1, 'benchmark')", eventType)
			from := now()
			time.Sleep(pauseDuration)
			pauses = append(pauses, pause{from, now()})
			return errors.Join(err, f.sandbox.exec(ctx, "select outbox.resume($1, 'benchmark')", eventType))
		})
		if err != nil {
			return err
		}
		if err := f.await(ctx, countInserted(inserted)); err != nil {
			return err
		}
		for n, insertedAt := range inserted {
			arrived := f.consumer.at[n]
			if i := slices.IndexFunc(pauses, func(p pause) bool { return p.from < arrived && arrived < p.to }); i >= 0 {
				lastArrival = max(lastArrival, arrived-pauses[i].from)
				if insertedAt > pauses[i].from {
					passed++
				}
			}
		}
		return nil
	})
	return []figure{
		{"pause, from its commit to the last arrival, max", "ms", kit.Milliseconds(lastArrival), noGoal},
		{"pause, later events that were still sent", "events", float64(passed), noGoal},
	}, err
}
