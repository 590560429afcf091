package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// In these faults a server works, but refuses requests. Their end must succeed even if another fault has stopped the server, so it is
// retried.

// makeReadOnly makes the database read-only.
func makeReadOnly(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomBetween(r, 500*time.Millisecond, 2*lease)
	f.logf("database read-only for %s", lasting)
	f.attempt(kit.Exec(ctx, f.outbox.databaseURL, "alter system set default_transaction_read_only = on", "select pg_reload_conf()"))
	_ = kit.Sleep(ctx, lasting)
	return f.restore(ctx, "alter system reset default_transaction_read_only", "select pg_reload_conf()")
}

// limitConnections forbids new connections of the relays. It also terminates some of their sessions, so that the relays need new ones.
func limitConnections(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting, share := randomBetween(r, 500*time.Millisecond, 2*lease), pick(r, []float64{0.3, 1})
	f.logf("relays get no connection for %s, and lose each with a chance of %g", lasting, share)
	f.attempt(kit.Exec(ctx, f.outbox.databaseURL, "alter role "+relayRole+" connection limit 0",
		fmt.Sprintf("select pg_terminate_backend(pid) from pg_stat_activity where usename = '%s' and random() < %g", relayRole, share)))
	_ = kit.Sleep(ctx, lasting)
	return f.restore(ctx, "alter role "+relayRole+" connection limit -1")
}

// forbidPublishing revokes the permission to publish to the exchange. It also closes all connections, because channels cache permissions.
func forbidPublishing(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomBetween(r, time.Second, 10*time.Second)
	f.logf("nobody may publish to the exchange of %s for %s", f.outbox.name, lasting)
	permit := func(write string) error {
		_, err := f.servers.Rabbitmqctl(ctx, "set_permissions", "-p", f.outbox.entry, "guest", ".*", write, ".*")
		return err
	}
	f.attempt(permit("^(?!" + exchange + "$)"))
	if err := closeConnections(ctx, f, r); err != nil {
		return err
	}
	_ = kit.Sleep(ctx, lasting)
	return f.retry(ctx, func() error { return permit(".*") })
}

// limitQueues gives the queues so little room that RabbitMQ rejects some of the messages that arrive close together. Later ones are accepted
// again, because the consumers make room. So events with an ordering key arrive in the wrong order if a relay does not wait for each confirm.
func limitQueues(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	room, lasting := 1+r.IntN(5), randomBetween(r, time.Second, 10*time.Second)
	f.logf("queues of %s have room for %d messages for %s", f.outbox.name, room, lasting)
	limit := func(messages int) error {
		_, err := f.servers.Rabbitmqctl(ctx, "set_policy", "-p", f.outbox.entry, "--apply-to", "queues", "room of "+f.outbox.name,
			"^("+f.outbox.qualify(queue)+"|"+f.outbox.qualify(orderedQueue)+")$", fmt.Sprintf(`{"max-length": %d}`, messages))
		return err
	}
	f.attempt(limit(room))
	_ = kit.Sleep(ctx, lasting)
	return f.retry(ctx, func() error { return limit(1_000_000_000) })
}

// deleteExchange deletes the exchange, and with it the binding of the queue. A relay declares the exchange again, but this program has to
// bind the queue.
func deleteExchange(ctx context.Context, f *faultEnv, r *rand.Rand) error {
	lasting := randomUpTo(r, 3*time.Second)
	f.logf("exchange of %s deleted, its queue bound again after %s", f.outbox.name, lasting)
	f.attempt(kit.WithChannel(f.outbox.amqpURL, func(ch *amqp.Channel) error { return ch.ExchangeDelete(exchange, false, false) }))
	_ = kit.Sleep(ctx, lasting)
	var errs []error
	for _, o := range f.outboxesOf(f.outbox.entry) {
		errs = append(errs, f.retry(ctx, o.declareQueues))
	}
	return errors.Join(errs...)
}

// restore executes the statements, and retries until all succeed.
func (f *faultEnv) restore(ctx context.Context, statements ...string) error {
	return f.retry(ctx, func() error { return kit.Exec(ctx, f.outbox.databaseURL, statements...) })
}

// retry calls do until it succeeds, or returns its error after recoveryTimeout.
func (f *faultEnv) retry(ctx context.Context, do func() error) (err error) {
	kit.WaitFor(ctx, recoveryTimeout, func() bool { err = do(); return err == nil })
	return err
}

// pauseEvents pauses the outbox or an event type, and then perhaps another. It ends the pauses one after the other.
func pauseEvents(ctx context.Context, f *faultEnv, r *rand.Rand) (err error) {
	all := []string{"null", "'ordered.event'", "'ordered.other'", "'chaos.single'", "'chaos.batch'"}
	scopes := []string{pick(r, all), pick(r, all)}
	for _, action := range []string{"pause", "resume"} {
		for _, scope := range scopes {
			_ = kit.Sleep(ctx, randomUpTo(r, 3*time.Second))
			f.logf("%s %s", action, scope)
			err = errors.Join(err, f.restore(ctx, fmt.Sprintf("select %s(%s, 'chaos')", action, scope)))
		}
	}
	return err
}
