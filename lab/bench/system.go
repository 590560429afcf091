package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// system is a system under test, which publishes committed events from PostgreSQL to RabbitMQ, with confirms: outbox-relay or an
// alternative.
type system interface {
	name() string
	// prepare creates the tables of the system in the empty database of the sandbox.
	prepare(ctx context.Context, sb *sandbox) error
	// insert inserts an event in the transaction.
	insert(ctx context.Context, tx pgx.Tx, payload []byte) error
	// fill inserts and commits n events, numbered from from.
	fill(ctx context.Context, sb *sandbox, from, n int) error
	// start starts to publish events to the exchange of the sandbox.
	start(ctx context.Context, sb *sandbox) (running, error)
}

// running is a system that was started.
type running interface {
	stop() error
}

// stopFunc is a system that a function stops.
type stopFunc func() error

func (stop stopFunc) stop() error { return stop() }

// startBackground runs work in a goroutine. To stop it means to cancel its context, and to wait for its error. context.Canceled is none.
func startBackground(ctx context.Context, work func(ctx context.Context) error) stopFunc {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	return func() error {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	}
}
