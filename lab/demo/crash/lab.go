// Package crash is the crash laboratory of `make demo-crash`. It compares five schemes, which are ways to save an order and to send
// its message. For each scheme it kills processes at several crash points, on real servers, and compares the remaining orders, messages and
// effects with a prediction. Then it measures the latency and the idle load of each scheme.
//
// It starts its own servers, and removes them at the end, also after an error. If it is killed, their folder stays.
package crash

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// Options are the options of Run.
type Options struct {
	Relay  string        // path of outbox-relay
	Worker string        // path of a program that calls RunWorker: the demo itself
	Window time.Duration // how long to measure the idle load, and then the latency
	Out    io.Writer     // receives the output
}

// stepTimeout is the timeout of each step.
const stepTimeout = 60 * time.Second

// Run runs the laboratory, and removes everything at the end. Its error lists all figures that differ from the prediction. It returns nil
// if ctx is done early.
func Run(ctx context.Context, o Options) error {
	l := &lab{Options: o, report: &report{out: o.Out, began: time.Now()}}
	return kit.RunDemo(ctx, o.Out, l.run)
}

type lab struct {
	Options
	*kit.Demo
	report      *report
	servers     *stack.Stack
	experiments []*experiment
}

// run runs the crash points, measures the costs, and prints the results.
func (l *lab) run(ctx context.Context, run *kit.Demo) error {
	l.Demo = run
	l.report.printf("The crash laboratory: what is left of an order and its message\n")
	if err := l.open(ctx); err != nil {
		return err
	}
	l.report.printf("\nKilling ...")
	left, err := l.runCrashes(ctx)
	if err != nil {
		return err
	}
	wrong := l.report.table(left)
	costs, err := l.measure(ctx)
	if err != nil {
		return err
	}
	l.report.costs(l.experiments, costs)
	if len(wrong) > 0 {
		return fmt.Errorf("not as predicted:\n  %s", strings.Join(wrong, "\n  "))
	}
	l.report.printf("\nEvery cell is as predicted.")
	return nil
}

// open starts the servers, and an experiment for each scheme.
func (l *lab) open(ctx context.Context) (err error) {
	l.report.printf("Starting servers and services, some ten seconds ...")
	if l.servers, err = stack.Start(ctx, stack.Options{Instrumented: true, Log: l.Out}); err != nil {
		return err
	}
	l.Defer(l.servers.Close)
	l.experiments = []*experiment{
		{lab: l, scheme: databaseFirst, name: "database_first"},
		{lab: l, scheme: messageFirst, name: "message_first"},
		{lab: l, scheme: polled, name: "polled", interval: time.Second},
		{lab: l, scheme: polled, name: "polled_often", interval: 50 * time.Millisecond},
		{lab: l, scheme: notified, name: "notified", interval: 5 * time.Second},
		{lab: l, scheme: tailed, name: "tailed"},
	}
	g, opening := errgroup.WithContext(ctx)
	for _, s := range l.experiments {
		g.Go(func() error {
			if err := s.open(opening); err != nil {
				return fmt.Errorf("%s: %w", s.label(), err)
			}
			return nil
		})
	}
	return g.Wait()
}

// runCrashes runs the crash points of all schemes at the same time, because most of the time they wait for a poll or a takeover.
func (l *lab) runCrashes(ctx context.Context) (map[scheme]map[point]figures, error) {
	left := map[scheme]map[point]figures{}
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	started := map[scheme]bool{}
	for _, s := range l.experiments {
		if started[s.scheme] {
			continue // the second experiment with this scheme only measures costs
		}
		started[s.scheme] = true
		g.Go(func() error {
			rows, err := s.runCrashPoints(ctx)
			mu.Lock()
			defer mu.Unlock()
			left[s.scheme] = rows
			return err
		})
	}
	return left, g.Wait()
}
