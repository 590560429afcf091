package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/inbox"
)

// orderedQueue receives the events with an ordering key. It has only one active consumer at a time, so that this consumer gets the events of
// each key in order.
const orderedQueue = "chaos.ordered"

// streams is the number of ordering keys. All outboxes use the same keys.
const streams = 50

// orderedSchema creates two tables with a row for each stream: the position of the last event that was written, and that of the last event
// whose effect was applied. A writer locks the row before it inserts events, as a service locks its aggregate. If the transaction is rolled
// back, so is the position, so committed events have consecutive positions.
var orderedSchema = fmt.Sprintf(`
create table written (stream integer primary key, position bigint not null default 0);
create table applied (stream integer primary key, position bigint not null default 0);
insert into written (stream) select generate_series(1, %d);
insert into applied (stream) select stream from written;`, streams)

// insertOrdered inserts n events with the ordering key of the transaction's stream. A stream mixes live and bulk events of two types,
// so that events have to wait for bulk and paused ones.
func (w *writer) insertOrdered(ctx context.Context, tx pgx.Tx, t *transaction, n int) error {
	if t.stream == 0 {
		t.stream = 1 + w.random.IntN(streams) // only one for each transaction, so that writers can't deadlock
	}
	first := w.ledger.reserve(w.outbox, n)
	for i := range n {
		t.numbers = append(t.numbers, first+i)
	}
	_, err := tx.Exec(ctx, `with stream as (
			update written set position = position + $2 where stream = $3 returning stream, position - $2 as before)
		insert into events (aggregate_type, aggregate_id, event_type, payload, ordering_key, routing_key, bulk)
		select 'chaos', number::text, $5::text, json_build_object('number', number, 'filler', repeat('x', $4),
		       'stream', stream, 'position', before + number - $1 + 1), 'stream ' || stream, $7::text, $6::boolean
		from stream, generate_series($1::bigint, $1::bigint + $2::bigint - 1) as event (number)
		order by event.number`, first, n, t.stream, w.size(n),
		pick(w.random, []string{"ordered.event", "ordered.other"}), w.random.IntN(10) == 0, w.outbox.qualify("ordered.event"))
	return err
}

// checkOrder checks that the effect of an event is applied right after that of the event before it in the same stream, and records it.
func (c *consumer) checkOrder(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	var event struct{ Stream, Position int }
	if err := json.Unmarshal(m.Body, &event); err != nil {
		return err
	}
	var applied int
	if err := tx.QueryRow(ctx, "select position from applied where stream = $1 for update", event.Stream).Scan(&applied); err != nil {
		return err
	}
	if event.Position != applied+1 {
		var rows string // the events between the two, as the relays have left them
		if err := tx.QueryRow(ctx, `select coalesce(string_agg(format('%s %s', payload->>'position', to_jsonb(e) - 'payload'), '; ' order by sequence), '')
			from events e where ordering_key = $1 and (payload->>'position')::int between $2 and $3`,
			m.OrderingKey, min(applied, event.Position), max(applied, event.Position)).Scan(&rows); err != nil {
			return err
		}
		c.ledger.addFinding("OUT OF ORDER: %s, stream %d: %s event %d was handled after event %d (redelivered: %t); %s",
			c.outbox.name, event.Stream, time.Now().Format("15:04:05.000"), event.Position, applied, m.Redelivered, rows)
	}
	_, err := tx.Exec(ctx, "update applied set position = $2 where stream = $1", event.Stream, event.Position)
	return err
}
