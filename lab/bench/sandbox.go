package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

const (
	classic = "classic"
	quorum  = "quorum"
)

// sandbox is the environment of one measurement: an empty database, and an exchange with one queue that receives all its messages. Only the
// goroutine that measures may use the connections.
type sandbox struct {
	bench       *bench
	name        string // name of the database, the exchange and the queue
	databaseURL string
	amqpURL     string
	db          *pgx.Conn
	snapshot    *pgx.Conn // nil unless openSnapshot was called
	broker      *amqp.Connection
	ch          *amqp.Channel // with confirms
	system      system        // receives the events of streams; nil means outbox-relay
}

// withSandbox creates a sandbox, calls measure, and removes the sandbox.
func (b *bench) withSandbox(ctx context.Context, queueType string, measure func(*sandbox) error) (err error) {
	sb := &sandbox{bench: b, name: b.nextName(), amqpURL: b.stack.AMQPURL}
	if sb.databaseURL, err = b.createDatabase(ctx, sb.name); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, kit.Exec(context.WithoutCancel(ctx), b.stack.DatabaseURL, "drop database "+sb.name+" with (force)"))
	}()
	if sb.db, err = pgx.Connect(ctx, sb.databaseURL); err != nil {
		return err
	}
	defer func() {
		_ = sb.db.Close(context.WithoutCancel(ctx))
		if sb.snapshot != nil {
			_ = sb.snapshot.Close(context.WithoutCancel(ctx))
		}
	}()

	if sb.broker, err = amqp.Dial(sb.amqpURL); err != nil {
		return err
	}
	defer func() { _ = sb.broker.Close() }()
	if sb.ch, err = sb.confirmChannel(); err != nil {
		return err
	}
	if err := kit.DeclareQueue(sb.ch, sb.name, sb.name, "#", amqp.Table{amqp.QueueTypeArg: queueType}); err != nil {
		return fmt.Errorf("declaring exchange and queue: %w", err)
	}
	defer func() {
		_, deleteErr := sb.ch.QueueDelete(sb.name, false, false, false)
		err = errors.Join(err, deleteErr, sb.ch.ExchangeDelete(sb.name, false, false))
	}()
	return measure(sb)
}

// createDatabase creates a database, and returns its URL.
func (b *bench) createDatabase(ctx context.Context, name string) (string, error) {
	return strings.Replace(b.stack.DatabaseURL, "/postgres?", "/"+name+"?", 1), kit.Exec(ctx, b.stack.DatabaseURL, "create database "+name)
}

func (sb *sandbox) confirmChannel() (*amqp.Channel, error) {
	ch, err := sb.broker.Channel()
	if err != nil {
		return nil, err
	}
	return ch, ch.Confirm(false)
}

func (sb *sandbox) exec(ctx context.Context, statement string, args ...any) error {
	_, err := sb.db.Exec(ctx, statement, args...)
	return err
}

// checkpoint writes all changes to disk, so that earlier writes do not slow down the next measurement.
func (sb *sandbox) checkpoint(ctx context.Context) error { return sb.exec(ctx, "checkpoint") }

// checkCount returns an error unless exactly want events have the status. It may be called from any goroutine.
func (sb *sandbox) checkCount(ctx context.Context, status string, want int) error {
	return kit.WithConn(ctx, sb.databaseURL, func(conn *pgx.Conn) error {
		var got int
		err := conn.QueryRow(ctx, "select count(*) from outbox.events where status::text = $1", status).Scan(&got)
		if err == nil && got != want {
			return fmt.Errorf("%d events are %s, expected %d", got, status, want)
		}
		return err
	})
}
