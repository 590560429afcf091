package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/lab/build"
)

type options struct {
	seed     uint64
	duration time.Duration // of the faults; the run takes about a minute longer
	relays   int           // maximum number of relays at the same time
	outboxes int           // at least 1
	quiet    int           // number of additional outboxes with few events; requires outboxes > 1
	quorum   bool          // use a quorum queue
	cluster  bool          // start three RabbitMQ nodes; requires quorum
	only     string        // only faults whose names contain this text
	keep     bool          // keep the logs also after a success
	verbose  bool
	out      io.Writer
}

const (
	writers        = 4                // of each outbox that is not quiet
	consumers      = 2                // of each outbox that is not quiet
	cleanupTimeout = 30 * time.Second // for sessions and connections to disappear
)

// harness is a run of the test, with its servers, relays and records.
type harness struct {
	o          options
	dir        string         // folder for logs, which is kept if a check fails
	servers    *stack.Stack   // RabbitMQ and the first PostgreSQL server
	databases  []*stack.Stack // all PostgreSQL servers
	outboxes   []*outbox
	relayGroup *relayGroup
	ledger     *ledger
	began      time.Time
	timeline   io.Writer
	episodes   []episode
	impacts    []*impact // one for each fault
	stoppedAt  time.Time // when the test began to stop the relays at its end

	baseline      int // highest number of goroutines of a relay at the beginning
	baselineOwned int // number of outboxes that this relay owned then

	mu       sync.Mutex
	findings []string // failed checks
}

// run runs the whole test. It returns an error if a check failed, or if the test itself failed. When interrupted is done, which must
// be derived from ctx, no more faults begin.
func run(ctx, interrupted context.Context, o options) (err error) {
	dir, err := os.MkdirTemp("", "outbox-chaos-")
	if err != nil {
		return fmt.Errorf("creating a folder for logs: %w", err)
	}
	timeline, err := os.Create(filepath.Join(dir, "timeline.log"))
	if err != nil {
		return err
	}
	defer func() { _ = timeline.Close() }()
	w := &harness{o: o, dir: dir, ledger: newLedger(), began: time.Now(), timeline: timeline}
	if o.verbose {
		w.timeline = io.MultiWriter(timeline, o.out)
	}
	defer func() {
		switch {
		case o.keep && err == nil:
			fmt.Fprintln(o.out, "logs in", dir)
		case err == nil || ctx.Err() != nil:
			_ = os.RemoveAll(dir)
		default:
			err = fmt.Errorf("%w\nseed %d, logs in %s", err, o.seed, dir)
		}
	}()
	program := filepath.Join(dir, "outbox-relay")
	if err := build.Relay(ctx, program); err != nil {
		return err
	}
	defer func() {
		for i, s := range w.databases {
			if err != nil || o.keep {
				w.keepLogs(s, fmt.Sprintf("server-%d-", i+1))
			}
			err = errors.Join(err, s.Close())
		}
	}()
	for i := range min(o.outboxes, 2) {
		s, err := stack.Start(ctx, stack.Options{NoFsync: true, NoRabbitMQ: i > 0})
		if err != nil {
			return err
		}
		w.databases = append(w.databases, s)
	}
	w.servers = w.databases[0]
	if o.cluster {
		if err := w.servers.StartCluster(ctx); err != nil {
			return err
		}
	}
	return w.runScenario(ctx, interrupted, program)
}

// runScenario starts relays, consumers and writers, injects the faults, and then checks and prints the results.
func (w *harness) runScenario(ctx, interrupted context.Context, program string) (err error) {
	if err := w.createOutboxes(ctx, program); err != nil {
		return err
	}
	retention := max(w.o.duration/2, 3*recoveryTimeout) // so that relays prune events during the test, but not before a lost event can be examined
	w.relayGroup, err = w.newRelayGroup(program, "OUTBOX_RETENTION="+retention.String())
	if err != nil {
		return err
	}
	defer w.relayGroup.close()
	random := rand.New(rand.NewPCG(w.o.seed, 1))
	for _, b := range w.relayGroup.slots[:min(3, w.o.relays)] {
		if err := w.relayGroup.start(b, random); err != nil {
			return err
		}
	}
	for _, b := range w.relayGroup.findSlots(true) {
		if err := b.relay.WaitUntilReady(ctx, len(w.outboxes)); err != nil {
			return err
		}
		m, err := b.relay.Metrics()
		if err != nil {
			return err
		}
		if goroutines := m.Sum("go_goroutines"); goroutines > w.baseline {
			w.baseline, w.baselineOwned = goroutines, m.Sum("outbox_owner")
		}
	}

	stopConsumers := w.consume(ctx)
	defer func() { err = errors.Join(err, stopConsumers()) }()
	var working sync.WaitGroup
	writerCtx, stopWriters := context.WithCancel(ctx)
	defer stopWriters()
	written := w.repeatOutboxes(writers)
	failed := make([]error, len(written))
	for i, o := range written {
		random := rand.New(rand.NewPCG(w.o.seed, uint64(20+i)))
		wr := &writer{outbox: o, ledger: w.ledger, random: random, maxPause: w.maxPause(o)}
		working.Go(func() { failed[i] = wr.run(writerCtx) })
	}
	faultsBegan := time.Now()
	faultErr := w.injectFaults(ctx, interrupted)
	faultsTook := time.Since(faultsBegan)
	w.logf("faults are over")
	stopWriters()
	working.Wait()
	if err := errors.Join(append(failed, ctx.Err())...); err != nil {
		return err
	}
	if faultErr != nil {
		w.addFinding("%v", faultErr)
	}
	totals, err := w.reconcile(ctx)
	if err != nil {
		return errors.Join(faultErr, err)
	}
	w.report(totals, faultsTook)
	if len(w.findings) > 0 {
		return fmt.Errorf("%d checks failed", len(w.findings))
	}
	return nil
}

// maxPause returns the maximum time between two transactions of a writer. It grows with the number of outboxes, so
// that more outboxes do not overload the machine.
func (w *harness) maxPause(o *outbox) time.Duration {
	if o.isQuiet {
		return time.Duration(w.o.quiet) * 500 * time.Millisecond // four transactions a second in all of them together
	}
	return time.Duration(w.o.outboxes) * 80 * time.Millisecond
}

// consume starts the consumers, and returns a function that stops them.
func (w *harness) consume(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var consuming errgroup.Group
	for i, o := range w.repeatOutboxes(consumers) {
		c := &consumer{outbox: o, ledger: w.ledger, random: rand.New(rand.NewPCG(w.o.seed, uint64(10+i)))}
		consuming.Go(func() error {
			return c.run(ctx, w.servers.AMQPURLs(), filepath.Join(w.dir, fmt.Sprintf("consumer-%d.log", i+1)))
		})
	}
	return func() error {
		cancel()
		return consuming.Wait()
	}
}

// logf writes a line to the timeline.
func (w *harness) logf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, _ = fmt.Fprintf(w.timeline, "%s %8.3f %s\n", time.Now().Format("15:04:05.000"), time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

// addFinding records a failed check.
func (w *harness) addFinding(format string, args ...any) {
	w.logf("CHECK FAILED: "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings = append(w.findings, fmt.Sprintf(format, args...))
}

// keepLogs moves the logs of the servers to w.dir, because the servers' folder is deleted at the end.
func (w *harness) keepLogs(servers *stack.Stack, prefix string) {
	logs, _ := filepath.Glob(filepath.Join(servers.Dir, "*.log"))
	for _, log := range logs {
		_ = os.Rename(log, filepath.Join(w.dir, prefix+filepath.Base(log)))
	}
}
