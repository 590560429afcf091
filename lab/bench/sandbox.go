package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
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
	broker      *amqp.Connection
	system      system // receives the events of streams; nil means outbox-relay
}

// withSandbox creates a sandbox, calls measure, and removes the sandbox.
func (b *bench) withSandbox(ctx context.Context, queueType string, measure func(*sandbox) error) (err error) {
	b.places++
	sb := &sandbox{bench: b, name: "bench_" + strconv.Itoa(b.places), amqpURL: b.stack.AMQPURL}
	admin, err := pgx.Connect(ctx, b.stack.DatabaseURL)
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close(context.WithoutCancel(ctx)) }()
	if _, err := admin.Exec(ctx, "create database "+sb.name); err != nil {
		return err
	}
	defer func() {
		_, dropErr := admin.Exec(context.WithoutCancel(ctx), "drop database "+sb.name+" with (force)")
		err = errors.Join(err, dropErr)
	}()
	u, err := url.Parse(b.stack.DatabaseURL)
	if err != nil {
		return err
	}
	u.Path = "/" + sb.name
	sb.databaseURL = u.String()
	if sb.db, err = pgx.Connect(ctx, sb.databaseURL); err != nil {
		return err
	}
	defer func() { _ = sb.db.Close(context.WithoutCancel(ctx)) }()

	if sb.broker, err = amqp.Dial(b.stack.AMQPURL); err != nil {
		return err
	}
	defer func() { _ = sb.broker.Close() }()
	ch, err := sb.broker.Channel()
	if err != nil {
		return err
	}
	if err := sb.declare(ch, queueType); err != nil {
		return fmt.Errorf("declaring exchange and queue: %w", err)
	}
	defer func() {
		_, deleteErr := ch.QueueDelete(sb.name, false, false, false)
		err = errors.Join(err, deleteErr, ch.ExchangeDelete(sb.name, false, false))
	}()
	return measure(sb)
}

func (sb *sandbox) declare(ch *amqp.Channel, queueType string) error {
	if err := ch.ExchangeDeclare(sb.name, amqp.ExchangeTopic, true, false, false, false, nil); err != nil {
		return err
	}
	if _, err := ch.QueueDeclare(sb.name, true, false, false, false, amqp.Table{amqp.QueueTypeArg: queueType}); err != nil {
		return err
	}
	return ch.QueueBind(sb.name, "#", sb.name, false, nil)
}

// checkpoint writes all changes to disk, so that earlier writes do not slow down the next measurement.
func (sb *sandbox) checkpoint(ctx context.Context) error {
	_, err := sb.db.Exec(ctx, "checkpoint")
	return err
}
