// Package stack starts a throwaway PostgreSQL and a throwaway RabbitMQ for the demo, the tests and the benchmarks. It runs the servers that
// are installed on this machine, on free loopback ports, with all their files in one temporary folder. It knows nothing about the relay.
//
// Several stacks can run at the same time, also beside servers on the standard ports. Close leaves no process and no file. The servers read
// neither the machine's own configuration nor the caller's variables PG* and RABBITMQ_*. If the caller is root, they run as the users
// postgres and rabbitmq, otherwise as the caller.
//
// If the caller is killed with SIGKILL, Linux ends the servers (PR_SET_PDEATHSIG), but the folder stays. On other systems the servers stay,
// too. Windows is not supported. PostgreSQL trusts every local user, so its password protects nothing. Both URLs contain a random password
// nevertheless, so that tests can check that the relay never logs it.
package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Options say what to start. The zero value starts both servers, with the same durability as in production.
type Options struct {
	NoPostgres bool // do not start PostgreSQL
	NoRabbitMQ bool // do not start RabbitMQ
	// PostgresBin is the folder with PostgreSQL's programs. If it is empty, the function PostgresBin finds it.
	PostgresBin string
	// NoFsync switches off PostgreSQL's fsync, which makes commits faster. The data then survives everything except a crash of the machine.
	NoFsync bool
	// Instrumented enables logical decoding, and pg_stat_statements if that is installed.
	Instrumented bool
	// ClockOffset is how far PostgreSQL's clock is ahead of the machine's. It needs Debian's package libfaketime.
	ClockOffset time.Duration
	// Log receives a line for each server that was started. It may be nil.
	Log io.Writer
}

// Stack is a set of running servers. Its methods may be called from any goroutine.
type Stack struct {
	Dir         string // the folder with all files of the servers; their logs are Dir/*.log
	DatabaseURL string // URL of the database postgres, with a superuser; empty with NoPostgres
	AMQPURL     string // URL of the vhost "/", with an administrator; empty with NoRabbitMQ

	Postgres *Server // nil with NoPostgres
	RabbitMQ *Server // nil with NoRabbitMQ
	Nodes    []*Node // the nodes of a RabbitMQ cluster, see StartCluster; RabbitMQ is the first of them

	broker    broker       // the common settings of the RabbitMQ nodes
	epmd      *Server      // Erlang's name server; each stack has its own, so that none is shared or left behind
	closeOnce func() error // calls remove the first time, and returns the result of that call each time
}

// Start starts the servers and returns when they accept connections. That takes about six seconds, mostly for RabbitMQ. If ctx is done
// first or a server fails, Start ends all servers and returns an error. The error contains the end of the server's log, or says what to
// install.
func Start(ctx context.Context, o Options) (*Stack, error) {
	if o.Log == nil {
		o.Log = io.Discard
	}
	dir, err := os.MkdirTemp("", "outbox-stack-")
	if err != nil {
		return nil, fmt.Errorf("creating the servers' temporary folder: %w", err)
	}
	s := &Stack{Dir: dir}
	s.closeOnce = sync.OnceValue(s.remove)

	// The users postgres and rabbitmq need to enter the folder to reach their own sub-folders, which no other user can read.
	if err := os.Chmod(dir, 0o711); err != nil { //nolint:gosec // see above
		return nil, errors.Join(err, s.Close())
	}
	g, groupCtx := errgroup.WithContext(ctx)
	if !o.NoPostgres {
		g.Go(func() error { return s.startPostgres(groupCtx, o) })
	}
	if !o.NoRabbitMQ {
		g.Go(func() error { return s.startRabbitMQ(groupCtx, o) })
	}
	if err := g.Wait(); err != nil {
		if errors.Is(ctx.Err(), context.Canceled) { // because err contains the log of a server, which does not explain the failure
			err = fmt.Errorf("starting the servers: %w", ctx.Err())
		}
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close kills the servers and removes the folder. A second call does nothing.
func (s *Stack) Close() error { return s.closeOnce() }

// remove kills all servers, and removes all their files.
func (s *Stack) remove() error {
	var errs []error
	for _, node := range s.Nodes {
		errs = append(errs, node.Kill())
	}
	for _, server := range []*Server{s.RabbitMQ, s.epmd, s.Postgres} {
		if server != nil {
			errs = append(errs, server.Kill())
		}
	}
	removeSharedMemory(filepath.Join(s.Dir, "postgres"))
	if err := os.RemoveAll(s.Dir); err != nil {
		errs = append(errs, fmt.Errorf("removing the servers' temporary folder: %w", err))
	}
	return errors.Join(errs...)
}
