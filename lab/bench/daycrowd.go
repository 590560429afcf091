package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	// maxCrowdDuration is the timeout of a measurement with a crowd.
	maxCrowdDuration = 15 * time.Minute
	// A drain is measured for catchUpTimeout and drainTimePerEvent for each event at most, so that a slow system ends on time.
	drainTimePerEvent = 150 * time.Microsecond
)

// crowdResult is the result of a measurement with a crowd.
type crowdResult struct {
	before, during streamResult // live events before the crowd's first event arrived, and from then on
	afterCommit    streamResult // the events of the field during, timed from the end of their commit
	rate           float64      // events of the crowd per second
	behind         int          // events of the crowd that had not arrived at the end
}

// events returns the size of the crowd, which is smaller if -duration is shorter than its default.
func (c crowd) events(b *bench) int {
	return b.scaled(int(time.Duration(c.size) * min(b.duration, defaultDuration) / defaultDuration))
}

// report measures live events beside a crowd, and adds the results to the report.
func (c crowd) report(ctx context.Context, b *bench, undisturbed dayResult) error {
	r, err := b.measureCrowd(ctx, c, liveEvents)
	if err != nil {
		return err
	}
	p99 := atMost(100)
	if c.system == (riverJobs{}) {
		p99 = noGoal
	}
	b.report.add(c.name+", live events against undisturbed, p50", "ms", kit.Percentile(r.during.lags, 50),
		kit.Percentile(undisturbed.live.lags, 50), noGoal)
	b.report.add(c.name+", live events, p99", "ms", kit.Percentile(r.during.lags, 99), 0, p99)
	b.report.add(c.name+", live events from the end of their commit, p99", "ms", kit.Percentile(r.afterCommit.lags, 99), 0, noGoal)
	if len(r.before.lags) >= 100 {
		b.report.add(c.name+", live events before the drain, p99", "ms", kit.Percentile(r.before.lags, 99), 0, p99)
	}
	b.report.add(c.name+", live events missing", "events", float64(r.before.missing+r.during.missing), 0, atMost(0))
	b.report.add(c.name+", own events", "/s", r.rate, 0, noGoal)
	if !c.unsent {
		b.report.add(c.name+", own events behind at the end", "events", float64(r.behind), 0, noGoal)
	}
	if c.alone {
		alone, err := b.measureCrowd(ctx, c, stream{})
		if err != nil {
			return fmt.Errorf("alone: %w", err)
		}
		b.report.add(c.name+", drain against the same without live events", "/s", r.rate, alone.rate, atLeast(0.7))
	}
	if c.unmarked != nil {
		c.cause = c.unmarked
		unmarked, err := b.measureCrowd(ctx, c, stream{})
		if err != nil {
			return fmt.Errorf("unmarked: %w", err)
		}
		b.report.add(c.name+", drain against an unmarked backlog alone", "/s", r.rate, unmarked.rate, noGoal)
	}
	return nil
}

// measureCrowd measures a crowd and the live events beside it, in a new sandbox.
func (b *bench) measureCrowd(ctx context.Context, c crowd, live stream) (r crowdResult, err error) {
	n := c.events(b)
	prepare := func(sb *sandbox, ctx context.Context) error {
		if c.prepare == nil {
			return nil
		}
		return c.prepare(sb, ctx, n)
	}
	err = b.withTwoQueues(ctx, c.system, prepare, live.events(maxCrowdDuration), n, func(f *flow, own *consumer) error {
		r, err = f.runCrowd(ctx, c, own, live)
		b.log("%s: %.0f/s, %d behind; live: %s", c.name, r.rate, r.behind, r.during)
		return err
	})
	return r, err
}

// runCrowd causes the mishap, writes live events until it is over, and stops both consumers. own is the consumer of the crowd's events.
func (f *flow) runCrowd(ctx context.Context, c crowd, own *consumer, live stream) (r crowdResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, maxCrowdDuration)
	defer cancel()
	mishap, endMishap := context.WithCancel(ctx)
	live.ended = func() bool { return mishap.Err() != nil }
	live.committed = make([]time.Duration, live.events(maxCrowdDuration))
	var inserts []time.Duration
	var writers errgroup.Group
	writers.Go(func() (err error) {
		inserts, err = f.sandbox.writeStream(ctx, live, liveType, maxCrowdDuration)
		return err
	})
	n, began := len(own.at), now()
	if err = c.cause(f.sandbox, ctx, n); err == nil && !c.unsent {
		err = awaitAtMost(ctx, catchUpTimeout+time.Duration(n)*cmp.Or(c.timePerEvent, drainTimePerEvent), own.await, n)
	}
	ended := now()
	endMishap()
	own.stop()
	if err := errors.Join(err, writers.Wait()); err != nil {
		return r, err
	}
	if err := awaitAtMost(ctx, catchUpTimeout, f.await, countInserted(inserts)); err != nil {
		return r, err
	}
	f.consumer.stop()
	if !c.unsent {
		arrivals := slices.DeleteFunc(own.at, func(at time.Duration) bool { return at == 0 })
		if len(arrivals) == 0 {
			return r, errors.New("no event of the crowd has arrived")
		}
		began, r.behind = slices.Min(arrivals), n-len(arrivals)
	}
	r.rate = float64(n-r.behind) / (ended - began).Seconds()
	first := max(slices.IndexFunc(inserts, func(at time.Duration) bool { return at >= began }), 0)
	r.before = summarizeStream(inserts[:first], f.consumer.at, ended, now())
	r.during = summarizeStream(inserts[first:], f.consumer.at[first:], ended, now())
	r.afterCommit = summarizeStream(live.committed[first:], f.consumer.at[first:], ended, now())
	return r, nil
}

// awaitAtMost calls await for n events. It is no error if they do not arrive within timeout.
func awaitAtMost(ctx context.Context, timeout time.Duration, await func(context.Context, int) error, n int) error {
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := await(waiting, n); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return ctx.Err()
}
