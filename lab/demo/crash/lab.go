// Package crash is the crash laboratory of `make demo-crash`. It compares five schemes, which are ways to save an order and to send
// its message. For each scheme it kills processes at several crash points, on real servers, and compares the remaining orders, messages and
// effects with a prediction. Then it measures the latency and the idle load of each scheme.
//
// At the end, also after an error, it removes all processes, files, databases, exchanges and queues that it has created. On the user's
// servers it uses unique names, and changes nothing else. If it is killed, it can't remove the folder of its servers, or on the user's
// servers the databases and exchanges whose names begin with outbox_demo_. The scheme that reads the write-ahead log runs only on the
// laboratory's own server.
package crash

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// Options are the options of Run.
type Options struct {
	Relay       string        // path of outbox-relay
	Worker      string        // path of a program that calls RunWorker: the demo itself
	DatabaseURL string        // the role must be allowed to create databases; if empty, the laboratory starts its own PostgreSQL
	AMQPURL     string        // if empty, the laboratory starts its own RabbitMQ
	Window      time.Duration // how long to measure the idle load, and then the latency
	Out         io.Writer     // receives the output
}

// ErrNotHere means that the laboratory can't use the given servers. It has changed nothing on them.
var ErrNotHere = errors.New("the crash laboratory can't work here")

// stepTimeout is the timeout of each step.
const stepTimeout = 60 * time.Second

// Run runs the laboratory, and removes everything at the end. Its error lists all figures that differ from the prediction. It returns nil
// if ctx is done early.
func Run(ctx context.Context, o Options) error {
	l := &lab{
		Options: o, report: &report{out: o.Out, began: time.Now()},
		sharedDatabase: o.DatabaseURL != "", sharedBroker: o.AMQPURL != "", amqpURL: o.AMQPURL,
	}
	runCtx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	l.fail = fail

	err := l.run(runCtx)
	if ctx.Err() != nil {
		l.report.printf("\nAsked to stop.")
		err = nil
	} else if cause := context.Cause(runCtx); cause != nil {
		err = cause // err is only a consequence of cause
	}
	if left := l.tearDown(); left != nil {
		return errors.Join(err, left)
	}
	l.report.printf("\nStopped. No process, file or database of the laboratory is left.")
	return err
}

type lab struct {
	Options
	report                       *report
	sharedDatabase, sharedBroker bool // the server is the user's, so each database or exchange has to be removed
	amqpURL                      string
	dir                          string // folder for logs
	servers                      *stack.Stack
	experiments                  []*experiment
	statementsCounted            bool // the server has pg_stat_statements
	fail                         func(cause error)
}

// run runs the crash points, measures the costs, and prints the results.
func (l *lab) run(ctx context.Context) error {
	l.report.printf("The crash laboratory: what is left of an order and its message\n")
	if strings.HasPrefix(l.AMQPURL, "amqps:") {
		return fmt.Errorf("%w: its proxy does not speak TLS, and AMQP_URL is amqps", ErrNotHere)
	}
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

// open starts the servers that the user has not given, and an experiment for each scheme.
func (l *lab) open(ctx context.Context) (err error) {
	l.report.printf("Starting servers and services, some ten seconds ...")
	l.servers, err = stack.Start(ctx, stack.Options{
		NoPostgres: l.sharedDatabase, NoRabbitMQ: l.sharedBroker, Instrumented: true, Log: l.Out,
	})
	if err != nil {
		return err
	}
	l.dir = l.servers.Dir
	admin := l.DatabaseURL
	if !l.sharedDatabase {
		admin = l.servers.DatabaseURL
	}
	if !l.sharedBroker {
		l.amqpURL = l.servers.AMQPURL
	}
	own := "outbox_demo_" + strings.ToLower(rand.Text()[:8])
	add := func(s scheme, name string, interval time.Duration) {
		l.experiments = append(l.experiments, &experiment{lab: l, scheme: s, interval: interval, name: own + "_" + name})
	}
	add(databaseFirst, "database_first", 0)
	add(messageFirst, "message_first", 0)
	add(polled, "polled", time.Second)
	add(polled, "polled_often", 50*time.Millisecond)
	add(notified, "notified", 5*time.Second)
	if l.sharedDatabase {
		l.report.printf("Tailing the log is left out: a replication slot that is left behind, should this program be killed, would " +
			"have your\nserver keep its log for ever. It is shown where the server is the laboratory's own, without DATABASE_URL.")
	} else {
		add(tailed, "tailed", 0)
	}
	g, opening := errgroup.WithContext(ctx)
	for _, s := range l.experiments {
		g.Go(func() error {
			if err := s.open(opening, admin); err != nil {
				return fmt.Errorf("%s: %w", s.label(), err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if l.statementsCounted = l.enableCounting(ctx); !l.statementsCounted {
		l.report.printf("Idle load is left out: it takes pg_stat_statements in shared_preload_libraries, and the right to use it.")
	}
	return nil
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

func (l *lab) tearDown() error {
	var failed []error
	for _, s := range l.experiments {
		failed = append(failed, s.close())
	}
	if l.servers != nil {
		failed = append(failed, l.servers.Close())
	}
	return errors.Join(failed...)
}
