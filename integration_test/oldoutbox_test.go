package integration_test

import (
	"context"
	encoding "encoding/binary" // because "binary" is the relay
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// oldOutbox is an outbox as projects have it before they come to outbox-relay. In its statements, the parameters $1 and $2 are the order that
// an event is about, and the event's number.
type oldOutbox struct {
	function string // the block of docs/migrating.md with the trigger's function
	rest     string // the block that counts the rows that the old sender still has to send, or waits until it has sent them
	table    string
	create   string
	insert   string // what services do now
	remove   string // how they delete the rows of an order again, in the same transaction; may be empty
	direct   string // what they do at the end

	isNew, isUnsent string // replace the conditions in the blocks for a table of one's own

	// send sends the events that are due, as the old sender does. It notes that in tx.
	send func(ctx context.Context, tx pgx.Tx, publish func(...oldMessage) error) error
}

// oldMessage is a message as the old sender publishes it.
type oldMessage struct {
	exchange, routingKey string // exchange may be empty for the exchange of the relay
	body                 []byte
}

// usesLog reports whether the old sender reads PostgreSQL's log, and not the table.
func (old *oldOutbox) usesLog() bool { return old.rest == "debezium-rest" }

const payload = `json_build_object('order_id', $1::text, 'number', $2::int)`

var debezium = oldOutbox{
	function: "debezium", rest: "debezium-rest", table: "outboxevent",
	create: `create table outboxevent (id uuid primary key default gen_random_uuid(), aggregatetype varchar(255) not null,
			aggregateid varchar(255) not null, type varchar(255) not null, payload varchar(8000));
		create publication dbz_publication for table outboxevent`,
	insert: "insert into outboxevent (aggregatetype, aggregateid, type, payload) values ('order', $1::text, 'order.placed', " + payload + ")",
	remove: "delete from outboxevent where aggregateid = $1",
	direct: `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, routing_key, ordering_key)
		values ('order', $1::text, 'order.placed', ` + payload + `, 'outbox.event.order', 'order/' || $1::text)`,
	send: sendFromLog,
}

// ownTable returns an outbox with the table messages, whose sender polls it. isNew and isUnsent are the two conditions that the page gives
// for such a table. The sender runs the statements in marks for the rows that it has published.
func ownTable(create, isNew, isUnsent string, marks ...string) oldOutbox {
	return oldOutbox{
		function: "own", rest: "own-rest", table: "messages", isNew: isNew, isUnsent: isUnsent,
		create: "create table messages (id bigint generated always as identity, topic text not null, payload jsonb not null, " + create,
		insert: "insert into messages (topic, payload) values ('order.placed', " + payload + ") returning id",
		direct: `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key)
			values ('order', $1::text, 'order.placed', ` + payload + ", 'order/' || $1::text)",
		send: func(ctx context.Context, tx pgx.Tx, publish func(...oldMessage) error) error {
			var ids []int64
			var messages []oldMessage
			var id int64
			var m oldMessage
			rows, _ := tx.Query(ctx, "select id, topic, payload from messages where "+isUnsent+" order by id limit 100 for update")
			_, err := pgx.ForEachRow(rows, []any{&id, &m.routingKey, &m.body}, func() error { // also returns the error of Query
				ids, messages = append(ids, id), append(messages, m)
				m.body = nil
				return nil
			})
			if err != nil {
				return err
			}
			for _, mark := range marks {
				if _, err := tx.Exec(ctx, mark+" where id = any($1)", ids); err != nil {
					return err
				}
			}
			return publish(messages...)
		},
	}
}

// None of these tables has an index on the id.
var (
	partitionedByFlag = ownTable(`sent boolean not null default false) partition by list (sent);
		create table messages_unsent partition of messages for values in (false);
		create table messages_sent partition of messages for values in (true)`,
		"new.sent IS NOT TRUE", "sent IS NOT TRUE", "update messages set sent = true")
	partitionedByStatus = ownTable(`status text not null default 'NEW') partition by list (status);
		create table messages_new partition of messages for values in ('NEW');
		create table messages_sending partition of messages for values in ('SENDING');
		create table messages_sent partition of messages default`,
		"new.status = 'NEW'", "status <> 'SENT'", "update messages set status = 'SENDING'", "update messages set status = 'SENT'")
	deletedWhenSent = ownTable(`created_at timestamptz not null default now()) partition by hash (id);
		create table messages_0 partition of messages for values with (modulus 2, remainder 0);
		create table messages_1 partition of messages for values with (modulus 2, remainder 1)`,
		"true", "true", "delete from messages")
	markedWithTime = ownTable("sent_at timestamptz)", "new.sent_at IS NULL", "sent_at IS NULL", "update messages set sent_at = now()")
)

const watermillTopic = "orders"

// watermill has the tables of watermill-sql 4, and the messages of Watermill's forwarder.
var watermill = oldOutbox{
	function: "watermill", rest: "watermill-rest", table: "watermill_forwarder_topic",
	create: `create table watermill_forwarder_topic ("offset" bigserial, uuid varchar(36) not null, created_at timestamp not null default now(),
			payload json, metadata json, transaction_id xid8 not null, primary key (transaction_id, "offset"));
		create table watermill_offsets_forwarder_topic (consumer_group varchar(255) primary key, offset_acked bigint,
			last_processed_transaction_id xid8 not null);
		insert into watermill_offsets_forwarder_topic values ('', 0, '0')`,
	insert: `insert into watermill_forwarder_topic (uuid, payload, metadata, transaction_id)
		values (gen_random_uuid(), json_build_object('destination_topic', 'orders', 'uuid', gen_random_uuid(),
			'payload', encode(convert_to(` + payload + `::text, 'UTF8'), 'base64'), 'metadata', json_build_object('order_id', $1::text)),
			'{}', pg_current_xact_id())`,
	direct: `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, exchange, ordering_key)
		values ('order', $1::text, 'order.placed', ` + payload + ", 'orders', $1::text)",
	send: func(ctx context.Context, tx pgx.Tx, publish func(...oldMessage) error) error {
		const due = `select transaction_id::text, "offset", payload->>'destination_topic', decode(payload->>'payload', 'base64')
			from watermill_forwarder_topic, (select * from watermill_offsets_forwarder_topic for update) forwarder
			where (transaction_id, "offset") > (last_processed_transaction_id, offset_acked)
			  and transaction_id < pg_snapshot_xmin(pg_current_snapshot())
			order by watermill_forwarder_topic.transaction_id, "offset" limit 100`
		var messages []oldMessage
		var transaction string
		var offset int64
		var m oldMessage
		rows, _ := tx.Query(ctx, due) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&transaction, &offset, &m.exchange, &m.body}, func() error {
			messages = append(messages, m)
			m.body = nil
			return nil
		})
		if err != nil || len(messages) == 0 {
			return err
		}
		if err := publish(messages...); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "update watermill_offsets_forwarder_topic set last_processed_transaction_id = $1::text::xid8, offset_acked = $2",
			transaction, offset)
		return err
	},
}

// sendFromLog reads the log as Debezium does: with PostgreSQL's plugin pgoutput, which leaves out tables that are not in the publication.
func sendFromLog(ctx context.Context, tx pgx.Tx, publish func(...oldMessage) error) error {
	var end string
	if err := tx.QueryRow(ctx, "select pg_current_wal_flush_lsn()::text").Scan(&end); err != nil {
		return err
	}
	const inserts = `select data
		from pg_logical_slot_peek_binary_changes('debezium', $1::text::pg_lsn, null, 'proto_version', '1', 'publication_names', 'dbz_publication')
		where substr(data, 1, 5) = 'I'::bytea || oidsend('outboxevent'::regclass)`
	rows, _ := tx.Query(ctx, inserts, end) // CollectRows returns the error
	changes, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	if err != nil {
		return err
	}
	var messages []oldMessage
	for _, change := range changes {
		row := insertedRow(change)
		messages = append(messages, oldMessage{routingKey: "outbox.event." + row[1], body: []byte(row[4])})
	}
	if err := publish(messages...); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "select pg_replication_slot_advance('debezium', $1::text::pg_lsn)", end)
	return err
}

// insertedRow returns the columns of an Insert message of PostgreSQL's logical replication protocol. None of them may be null.
func insertedRow(message []byte) (columns []string) {
	const header = 1 + 4 + 1 // the type of the message, the table's OID, and an N for "new row"
	count := encoding.BigEndian.Uint16(message[header:])
	rest := message[header+2:]
	for range count {
		const prefix = 1 + 4 // a t for "text", and the length
		end := prefix + encoding.BigEndian.Uint32(rest[1:])
		columns = append(columns, string(rest[prefix:end]))
		rest = rest[end:]
	}
	return columns
}

// oldPublisher returns a function that publishes messages as the old sender, and waits for their confirms.
func (o *outbox) oldPublisher() func(...oldMessage) error {
	o.tb.Helper()
	conn, err := amqp.Dial(o.amqpURL)
	if err != nil {
		o.tb.Fatal(err)
	}
	o.tb.Cleanup(func() { _ = conn.Close() })
	channel, err := conn.Channel()
	if err == nil {
		err = channel.Confirm(false)
	}
	if err != nil {
		o.tb.Fatal(err)
	}
	return func(messages ...oldMessage) error {
		for _, m := range messages {
			exchange := m.exchange
			if exchange == "" {
				exchange = o.exchange
			}
			confirm, err := channel.PublishWithDeferredConfirmWithContext(context.Background(), exchange, m.routingKey, true, false,
				amqp.Publishing{Body: m.body, AppId: oldSenderID})
			if err != nil {
				return err
			}
			if !confirm.Wait() {
				return fmt.Errorf("RabbitMQ did not accept %s", m.body)
			}
		}
		return nil
	}
}

// runOldSender sends the old outbox's events until stop is called. It stops between two rounds, so that no event is sent and not noted.
func (o *outbox) runOldSender(old *oldOutbox) (stop func()) {
	o.tb.Helper()
	publish := o.oldPublisher()
	return repeat(o.tb, func(ctx context.Context) error {
		time.Sleep(20 * time.Millisecond) // leaves CPU time to the others
		return pgx.BeginFunc(ctx, o.pool, func(tx pgx.Tx) error { return old.send(ctx, tx, publish) })
	})
}

// repeat calls work again and again until stop is called, or until it fails, which fails the test.
func repeat(tb testing.TB, work func(context.Context) error) (stop func()) {
	var stopping atomic.Bool
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for !stopping.Load() {
			if err := work(context.Background()); err != nil {
				tb.Error(err)
				return
			}
		}
	}()
	stop = func() { stopping.Store(true); <-ended }
	tb.Cleanup(stop)
	return stop
}

// The values of the property app_id, which tell who has sent a message.
const (
	oldSenderID = "old sender"
	relayID     = "outbox-relay"
)

// arrivals are the events that a queue has received.
type arrivals struct {
	channel *amqp.Channel
	queue   string

	mu       sync.Mutex
	byOrder  map[string][]int // the numbers of the events, in the order in which they arrived
	bySender map[string]int   // how many messages each sender has sent
}

// recordArrivals binds a queue to the relay's exchange, and to the exchange to which Watermill sends events about orders.
func (o *outbox) recordArrivals() *arrivals {
	o.tb.Helper()
	conn, err := amqp.Dial(o.amqpURL)
	if err != nil {
		o.tb.Fatal(err)
	}
	a := &arrivals{byOrder: map[string][]int{}, bySender: map[string]int{}}
	messages, err := a.subscribe(conn, o.exchange)
	if err != nil {
		o.tb.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for m := range messages {
			a.record(o.tb, &m)
		}
	}()
	o.tb.Cleanup(func() { _ = conn.Close(); <-ended })
	return a
}

func (a *arrivals) subscribe(conn *amqp.Connection, exchange string) (_ <-chan amqp.Delivery, err error) {
	if a.channel, err = conn.Channel(); err != nil {
		return nil, err
	}
	queue, err := a.channel.QueueDeclare("", false, false, true, false, nil)
	if err != nil {
		return nil, err
	}
	a.queue = queue.Name
	for name, kind := range map[string]string{exchange: "topic", watermillTopic: "fanout"} {
		if err := a.channel.ExchangeDeclare(name, kind, true, false, false, false, nil); err != nil {
			return nil, err
		}
		if err := a.channel.QueueBind(a.queue, "#", name, false, nil); err != nil {
			return nil, err
		}
	}
	return a.channel.Consume(a.queue, "", true, true, false, false, nil)
}

func (a *arrivals) record(tb testing.TB, m *amqp.Delivery) {
	var event struct {
		Order  string `json:"order_id"`
		Number int
	}
	if err := json.Unmarshal(m.Body, &event); err != nil {
		tb.Errorf("a message with the body %q: %v", m.Body, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.byOrder[event.Order] = append(a.byOrder[event.Order], event.Number)
	a.bySender[m.AppId]++
}

func (a *arrivals) count(sender string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bySender[sender]
}

// more waits until more messages of a sender arrive.
func (a *arrivals) more(tb testing.TB, sender string) {
	tb.Helper()
	before := a.count(sender)
	stacktest.Eventually(tb, "messages of "+sender, func() bool {
		if tb.Failed() { // a service or a sender has ended with an error
			tb.FailNow()
		}
		return a.count(sender) >= before+20
	})
}

// all returns the events of each order, after all messages that are in the queue now have arrived.
func (a *arrivals) all(tb testing.TB) map[string][]int {
	tb.Helper()
	const last = "the last message"
	if err := a.channel.Publish("", a.queue, false, false, amqp.Publishing{Body: []byte("{}"), AppId: last}); err != nil {
		tb.Fatal(err)
	}
	stacktest.Eventually(tb, last, func() bool { return a.count(last) == 1 })
	return a.byOrder
}
