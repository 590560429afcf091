package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/lab/child"
)

// outbox is outbox-relay as a system under test.
type outbox struct {
	program string   // if empty, the program of -relay
	label   string   // name in the report; if empty, "outbox-relay"
	flags   []string // additional flags of `outbox-relay run`
	keys    int      // number of ordering keys, of which each event gets one at random; 0 means none
	kill    bool     // whether stop kills the relay, because a relay that is far behind may not end cleanly in time
}

func (o outbox) name() string { return cmp.Or(o.label, "outbox-relay") }

func (o outbox) prepare(ctx context.Context, sb *sandbox) error { return o.migrate(ctx, sb, "outbox") }

func (o outbox) migrate(ctx context.Context, sb *sandbox, schema string) error {
	cmd := exec.CommandContext(ctx, cmp.Or(o.program, sb.bench.relay), "migrate", "--database-url="+sb.databaseURL, "--schema="+schema)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("outbox-relay migrate: %w\n%s", err, out)
	}
	return nil
}

const insertEvent = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload)
	values ('order', 'order-42', 'order.created', $1)`

// orderingKey returns an SQL expression for the ordering key of an event.
func (o outbox) orderingKey() string {
	if o.keys == 0 {
		return "null"
	}
	return fmt.Sprintf("'key ' || (random() * %d)::int", o.keys-1)
}

// insertStatement returns the INSERT of an event, whose parameter is the payload.
func (o outbox) insertStatement() string {
	if o.keys == 0 {
		return insertEvent
	}
	return `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
		values ('order', 'order-42', 'order.created', $1, ` + o.orderingKey() + `)`
}

func (o outbox) insert(ctx context.Context, tx pgx.Tx, payload []byte) error {
	_, err := tx.Exec(ctx, o.insertStatement(), payload)
	return err
}

func (o outbox) fill(ctx context.Context, sb *sandbox, from, n int) error {
	return sb.fillWith(ctx, from, n, "ordering_key", o.orderingKey())
}

// fillWith inserts n events of liveType, numbered from from. columns and values are as for insertRange.
func (sb *sandbox) fillWith(ctx context.Context, from, n int, columns, values string) error {
	return insertInChunks(from, n, func(first, last int) error {
		return sb.insertRange(ctx, first, last, payloadSize, liveType, columns, values)
	})
}

// insertRange inserts the events with the numbers from first to last in one transaction. values has the SQL expressions for the additional
// columns, in which i is the number.
func (sb *sandbox) insertRange(ctx context.Context, first, last, size int, eventType, columns, values string) error {
	return sb.exec(ctx, `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, `+columns+`)
		select 'order', 'order-' || i % 1000, $4, `+payloadSQL+`::json, `+values+`
		from generate_series($1::int, $2::int) i`, first, last, size, eventType)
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

func (o outbox) start(_ context.Context, sb *sandbox) (running, error) { return o.run(sb) }

// relayProcess is a process of `outbox-relay run`.
type relayProcess struct {
	*child.Process
	kill bool       // whether stop uses SIGKILL
	died chan error // receives an error if the process ends by itself
}

// run starts the relay, without its HTTP server unless a flag asks for it.
func (o outbox) run(sb *sandbox) (_ *relayProcess, err error) {
	b, r := sb.bench, &relayProcess{kill: o.kill, died: make(chan error, 1)}
	args := []string{"run", "--database-url=" + sb.databaseURL, "--amqp-url=" + sb.amqpURL, "--exchange=" + sb.name, "--http-addr=", "--log-format=text"}
	cmd := exec.Command(cmp.Or(o.program, b.relay), slices.Concat(args, o.flags, b.relayFlags)...)
	r.Process, err = child.Start(cmd, o.name(), filepath.Join(b.dir, b.nextName()+".log"), func(err error) { r.died <- err })
	return r, err
}

// stop ends the relay, and waits for it. It returns an error if the relay had already ended, or if its exit code after SIGTERM is not 0.
func (r *relayProcess) stop() (err error) {
	if r.kill {
		r.Kill()
	} else {
		err = r.Stop()
	}
	select {
	case err = <-r.died:
	default:
	}
	return err
}
