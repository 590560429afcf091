package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// outbox is outbox-relay as a system under test.
type outbox struct {
	program string   // if empty, the program of -relay
	flags   []string // additional flags of `outbox-relay run`
	kill    bool     // whether stop kills the relay, because a relay that is far behind may not end cleanly in time
}

func (o outbox) name() string {
	if o.program != "" {
		return o.program
	}
	return "outbox-relay"
}

func (o outbox) path(b *bench) string {
	if o.program != "" {
		return o.program
	}
	return b.relay
}

func (o outbox) prepare(ctx context.Context, sb *sandbox) error { return o.migrate(ctx, sb, "outbox") }

func (o outbox) migrate(ctx context.Context, sb *sandbox, schema string) error {
	cmd := exec.CommandContext(ctx, o.path(sb.bench), "migrate", "--database-url="+sb.databaseURL, "--schema="+schema)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("outbox-relay migrate: %w\n%s", err, out)
	}
	return nil
}

const insertEvent = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
	values ('order', 'order-42', 'order.created', $1)`

func (outbox) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := tx.Exec(ctx, insertEvent, payload)
	return err
}

func (outbox) fill(ctx context.Context, sb *sandbox, from, n int) error {
	return insertInChunks(from, n, func(from, to int) error {
		_, err := sb.db.Exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
			select 'order', 'order-' || i % 1000, 'order.created', `+payloadSQL+`::json from generate_series($1::int, $2::int) i`,
			from, to, payloadSize)
		return err
	})
}

// insertInChunks calls insert for ranges of up to 5000 numbers, until all from from to from+n-1 are inserted. So the events are in several
// transactions, as in production.
func insertInChunks(from, n int, insert func(from, to int) error) error {
	const chunk = 5000
	for i := from; i < from+n; i += chunk {
		if err := insert(i, min(i+chunk, from+n)-1); err != nil {
			return fmt.Errorf("filling the table: %w", err)
		}
	}
	return nil
}

func (o outbox) start(ctx context.Context, sb *sandbox) (running, error) { return o.run(ctx, sb) }

// relayProcess is a process of `outbox-relay run`.
type relayProcess struct {
	pid  int
	done chan struct{} // closed when the process has ended
	err  error         // result of the process, valid after done is closed
	log  string        // path of its log
	kill bool          // whether stop uses SIGKILL
}

// run starts the relay. The kernel kills the relay when this program ends, even if it is killed itself (PR_SET_PDEATHSIG, see prctl(2)).
// That signal is sent when the thread ends that started the process, so the goroutine keeps its thread locked.
func (o outbox) run(ctx context.Context, sb *sandbox) (*relayProcess, error) {
	log, err := os.CreateTemp(sb.bench.dir, "relay-*.log")
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()
	args := []string{
		"run", "--database-url=" + sb.databaseURL, "--amqp-url=" + sb.amqpURL, "--exchange=" + sb.name, "--http-addr=",
		"--log-format=text",
	}
	args = append(append(args, o.flags...), sb.bench.relayFlags...)
	cmd := exec.CommandContext(context.WithoutCancel(ctx), o.path(sb.bench), args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}

	r := &relayProcess{done: make(chan struct{}), log: log.Name(), kill: o.kill}
	started := make(chan error)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(r.done)
		err := cmd.Start()
		if err == nil {
			r.pid = cmd.Process.Pid
		}
		started <- err
		if err == nil {
			r.err = cmd.Wait()
		}
	}()
	return r, <-started
}

// stop ends the relay, and waits for it. It returns an error if the relay had already ended, or if its exit code after SIGTERM is not 0.
func (r *relayProcess) stop() error {
	const grace = 30 * time.Second
	select {
	case <-r.done:
		return fmt.Errorf("outbox-relay run ended by itself: %w\n%s", r.err, r.tail())
	default:
	}
	if r.kill {
		_ = syscall.Kill(r.pid, syscall.SIGKILL)
		<-r.done
		return os.Remove(r.log)
	}
	_ = syscall.Kill(r.pid, syscall.SIGTERM)
	select {
	case <-r.done:
	case <-time.After(grace):
		_ = syscall.Kill(r.pid, syscall.SIGKILL)
		<-r.done
	}
	if r.err != nil {
		return fmt.Errorf("outbox-relay run, after SIGTERM: %w\n%s", r.err, r.tail())
	}
	return os.Remove(r.log)
}

// tail returns the end of the log.
func (r *relayProcess) tail() string {
	const limit = 4000
	text, err := os.ReadFile(filepath.Clean(r.log))
	if err != nil {
		return err.Error()
	}
	return string(text[max(len(text)-limit, 0):])
}
