package main

import (
	"context"
	"fmt"
	"time"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const consumerKeys = 1000

var consumersParts = []string{"rates", "failing", "memory"}

// consumers measures the project's three consumers.
func consumers(ctx context.Context, b *bench) error {
	if err := b.installLanguages(ctx); err != nil {
		return err
	}
	for i, measure := range []func(context.Context) error{b.reportRates, b.reportFailing, b.reportPrefetchMemory} {
		if b.parts.MatchString(consumersParts[i]) {
			b.log("consumers/%s", consumersParts[i])
			if err := measure(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *bench) reportRates(ctx context.Context) error {
	for _, l := range languages {
		one, err := b.measureRate(ctx, l, "sleep", 3000, 1)
		if err != nil {
			return err
		}
		twenty, err := b.measureRate(ctx, l, "sleep", 3000, 20)
		if err != nil {
			return err
		}
		b.report.add(l.name+", handler of 100 ms, 20 workers against 1", "/s", twenty, one, atLeast(10))
		empty, err := b.measureRate(ctx, l, "empty", 15_000, 4)
		if err != nil {
			return err
		}
		b.report.add(l.name+", empty handler, 4 workers", "/s", empty, 0, noGoal)
	}
	return nil
}

// measureRate returns the events a second of a process that starts with n events in its queue. The measurement ends
// with the last event, or after a third of -duration.
func (b *bench) measureRate(ctx context.Context, l language, eventType string, n, workers int) (rate float64, err error) {
	err = b.withConsumers(ctx, []language{l}, func(g *consumerGroup) error {
		// The first process only declares the queue. It must get no event, because redeliveries cost more.
		g.processes[0].Kill()
		if !kit.WaitFor(ctx, consumersTimeout, func() bool {
			queue, err := g.ch.QueueDeclarePassive(l.name, true, false, false, false, nil)
			return err == nil && queue.Consumers == 0
		}) {
			return fmt.Errorf("the queue %s still has a consumer", l.name)
		}
		if err := g.send(ctx, eventType, 0, b.scaled(n), consumerKeys); err != nil {
			return err
		}
		if err := g.awaitTrue(ctx, "select bool_and(status = 'PUBLISHED') from outbox.events"); err != nil {
			return err
		}
		if err := g.start(ctx, l, fmt.Sprint("WORKERS=", workers)); err != nil {
			return err
		}
		const seconds = "extract(epoch from max(processed_at) - min(processed_at))::float8"
		const isOver = "select count(*) = $1 or coalesce(" + seconds + ", 0) > $2 from outbox.inbox"
		if err := g.awaitTrue(ctx, isOver, b.scaled(n), b.length().Seconds()/3); err != nil {
			return err
		}
		// processed_at is the start of a transaction, so the last event of each worker is outside of the time.
		return g.db.QueryRow(ctx, "select (count(*) - $1) / "+seconds+" from outbox.inbox", workers).Scan(&rate)
	})
	return rate, err
}

// reportFailing measures how long good events wait beside failing ones. All languages run at once, because they mostly sleep.
func (b *bench) reportFailing(ctx context.Context) error {
	failing, good := b.scaled(200), b.scaled(20)
	return b.withConsumers(ctx, languages, func(g *consumerGroup) error {
		if err := g.send(ctx, "fail", 0, failing, consumerKeys); err != nil {
			return err
		}
		if err := g.awaitTrue(ctx, "select count(*) = $1 from outbox.inbox_failures", failing*len(languages)); err != nil {
			return err
		}
		for i := range good {
			if err := g.send(ctx, "empty", failing+i, 1, consumerKeys); err != nil {
				return err
			}
			time.Sleep(700 * time.Millisecond) // out of step with the failures
		}
		if err := g.awaitTrue(ctx, "select count(*) = $1 from outbox.inbox", good*len(languages)); err != nil {
			return err
		}
		for _, l := range languages {
			var wait time.Duration
			if err := g.db.QueryRow(ctx, `select max(i.processed_at - e.created_at)
				from outbox.inbox i join outbox.events e on e.id = i.event_id where consumer = $1`, l.name).Scan(&wait); err != nil {
				return err
			}
			name := fmt.Sprintf("%s, longest wait of %d good events beside %d failing ones", l.name, good, failing)
			b.report.add(name, "s", wait.Seconds(), 0, atMost(5))
		}
		return nil
	})
}

// reportPrefetchMemory fills the prefetch with failing events of ten ordering keys.
func (b *bench) reportPrefetchMemory(ctx context.Context) error {
	const size = 10_000
	return b.withConsumers(ctx, languages, func(g *consumerGroup) error {
		time.Sleep(2 * time.Second) // until the start is over
		for _, p := range g.processes {
			b.report.add(p.Name+", resident memory, idle", "MiB", readMemory(p.PID()).resident, 0, noGoal)
		}
		if err := g.insertRange(ctx, 1, defaultPrefetch, size, "fail", "ordering_key", "'key ' || i % 10"); err != nil {
			return err
		}
		for _, p := range g.processes {
			if err := g.awaitLog(ctx, p, fullPrefetchPhrase); err != nil {
				return err
			}
			name := fmt.Sprintf("%s, resident memory, full prefetch of %d bodies of %d bytes", p.Name, defaultPrefetch, size)
			b.report.add(name, "MiB", readMemory(p.PID()).resident, 0, noGoal)
		}
		return nil
	})
}
