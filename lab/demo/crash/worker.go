package crash

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// A worker is a process that saves orders, or that publishes their events instead of outbox-relay. The laboratory calls its methods with
// net/rpc, over its standard input and output. Its goroutines end with the process.

// WorkerArgument is the only argument of a worker process. If the program Options.Worker gets it, it must call RunWorker.
const WorkerArgument = "act"

// WorkerConfig tells a worker what to do.
type WorkerConfig struct {
	IsRelay                        bool // it is the poller or the tailer of its scheme, and not the service
	Scheme                         scheme
	DatabaseURL, AMQPURL, Exchange string
	Interval                       time.Duration // polling interval of a poller
}

// Order is a customer's order.
type Order struct {
	Number string
	Crash  point // where to stop and wait for SIGKILL
}

// pipes are the two directions between the laboratory and a worker.
type pipes struct {
	io.Reader
	io.WriteCloser
}

// worker has the methods that the laboratory calls.
type worker struct {
	shop  *shop
	ended chan error // receives a value when the process has to end
}

// RunWorker is the main function of a worker. It returns when its input ends, or when ctx is done.
func RunWorker(ctx context.Context) error {
	w := &worker{ended: make(chan error)}
	if err := rpc.RegisterName("worker", w); err != nil {
		return err
	}
	go func() {
		rpc.ServeConn(pipes{os.Stdin, os.Stdout})
		w.ended <- nil
	}()
	select {
	case err := <-w.ended:
		return err
	case <-ctx.Done():
		return nil
	}
}

// Start returns when the worker is ready.
func (w *worker) Start(c WorkerConfig, _ *bool) error {
	ctx := context.Background()
	b, err := dialBroker(c.AMQPURL, c.Exchange)
	if err != nil {
		return err
	}
	switch {
	case !c.IsRelay:
		w.shop = &shop{scheme: c.Scheme, broker: b}
		w.shop.pool, err = pgxpool.New(ctx, c.DatabaseURL)
	case c.Scheme == tailed:
		var conn *pgconn.PgConn
		if conn, err = connectToLog(ctx, c.DatabaseURL); err == nil {
			go func() { w.ended <- runTailer(ctx, conn, b) }()
		}
	default:
		var conn *pgx.Conn
		if conn, err = pgx.Connect(ctx, c.DatabaseURL); err == nil {
			go func() { w.ended <- runPoller(ctx, conn, b, c.Interval) }()
		}
	}
	return err
}

// Take returns when the service has saved an order, with the time of its COMMIT, or when it has stopped at the crash point.
func (w *worker) Take(o Order, sent *time.Time) error {
	result := make(chan error)
	go func() {
		var err error
		*sent, err = w.shop.take(context.Background(), o.Number, func(here ...point) {
			if slices.Contains(here, o.Crash) {
				result <- nil
				select {}
			}
		})
		if err == nil && o.Crash != noCrash {
			err = errors.New("the service has not reached the crash point")
		}
		result <- err
	}()
	return <-result
}

// workerProcess is a worker as the laboratory sees it.
type workerProcess struct {
	*child.Process
	client *rpc.Client
}

// startWorker starts a worker of the experiment, and waits until it is ready.
func (s *experiment) startWorker(ctx context.Context, isRelay bool, databaseURL, amqpURL string) (*workerProcess, error) {
	cmd := exec.Command(s.Worker, WorkerArgument)
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	process, err := child.Start(cmd, fmt.Sprintf("a worker of %q", s.scheme), filepath.Join(s.servers.Dir, "workers.log"), s.Fail)
	if err != nil {
		return nil, err
	}
	s.Defer(func() error { process.Kill(); return nil })
	w := &workerProcess{process, rpc.NewClient(pipes{out, in})}
	return w, w.call(ctx, "Start", WorkerConfig{isRelay, s.scheme, databaseURL, amqpURL, s.name, s.interval}, new(bool))
}

func (w *workerProcess) call(ctx context.Context, method string, argument, result any) error {
	select {
	case call := <-w.client.Go("worker."+method, argument, result, nil).Done:
		return call.Error
	case <-ctx.Done():
		return ctx.Err()
	}
}
