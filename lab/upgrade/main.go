// Command upgrade tests an upgrade of outbox-relay under load, and the way back.
//
//	upgrade OLD-PROGRAM NEW-PROGRAM
//
// It starts its own PostgreSQL and RabbitMQ, and sets up an outbox with the old program and the roles of docs/setup.md. Two old relays send
// events with ordering keys. Then it migrates with the new program, replaces the relays one by one, and goes back to the old ones one by one.
// The grants stay those of the old program.
//
// The exit code is 1 if an event is lost or out of order, if a writer or a relay fails, or if no events flow after a step. The logs of the
// relays are then kept.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: upgrade OLD-PROGRAM NEW-PROGRAM")
		os.Exit(2)
	}
	if err := run(build{name: "old", program: os.Args[1]}, build{name: "new", program: os.Args[2]}); err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
		os.Exit(1)
	}
}

func run(older, newer build) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	servers, err := stack.Start(ctx, stack.Options{NoFsync: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, servers.Close()) }()
	logDir, err := os.MkdirTemp("", "outbox-upgrade-")
	if err != nil {
		return fmt.Errorf("creating a folder for logs: %w", err)
	}
	u := &upgrade{servers: servers, logDir: logDir}
	if err := u.run(ctx, older, newer); err != nil {
		return fmt.Errorf("%w\nlogs in %s", err, logDir)
	}
	return os.RemoveAll(logDir)
}
