package outbox_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/outbox"
	outboxsql "github.com/outbox-relay/outbox-relay/sql"
)

func TestMain(m *testing.M) { stacktest.VerifyTestMain(m) }

// enqueueFunc enqueues events in a new transaction, with pgx or database/sql.
type enqueueFunc func(ctx context.Context, end string, events ...outbox.Event) error

// newOutbox creates a database with an outbox. It returns a pool, and the functions to test by name.
func newOutbox(t *testing.T, schema outbox.Schema, options string) (*pgxpool.Pool, map[string]enqueueFunc) {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), stacktest.NewDatabase(t)+options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	conn, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Release()
	if err := outboxsql.Migrate(t.Context(), conn.Conn(), string(schema), nil); err != nil {
		t.Fatal(err)
	}
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	return pool, map[string]enqueueFunc{
		"pgx": func(ctx context.Context, end string, events ...outbox.Event) error {
			tx, err := pool.Begin(t.Context())
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback(t.Context()) }()
			if err := schema.Enqueue(ctx, tx, events...); err != nil || end == "rollback" {
				return err
			}
			return tx.Commit(t.Context())
		},
		"database/sql": func(ctx context.Context, end string, events ...outbox.Event) error {
			tx, err := db.BeginTx(t.Context(), &sql.TxOptions{})
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if err := schema.EnqueueSQL(ctx, tx, events...); err != nil || end == "rollback" {
				return err
			}
			return tx.Commit()
		},
	}
}

func queryOne[T any](t *testing.T, pool *pgxpool.Pool, query string, args ...any) (value T) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), query, args...).Scan(&value); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return value
}

func newEvent(id string) outbox.Event {
	return outbox.Event{AggregateType: "order", AggregateID: id, EventType: "order.placed", Payload: []byte(`{}`)}
}

func TestEveryFieldArrives(t *testing.T) {
	t.Parallel()
	const schema = `it's "odd"`
	pool, enqueueFuncs := newOutbox(t, schema, "")
	table := pgx.Identifier{schema, "events"}.Sanitize()
	for name, enqueue := range enqueueFuncs {
		id := uuid.New()
		full := outbox.Event{
			ID: id, AggregateType: "order", AggregateID: "17", EventType: "order.placed", Payload: []byte(`{"b":1,  "b":2}`),
			ContentType: "x/y", Headers: map[string]any{"a": 1, "b": []string{"c"}}, RoutingKey: "key", Exchange: new(""),
			Delay: 90 * time.Minute, OrderingKey: "customer/7", Bulk: true, Properties: outbox.Properties{Priority: 5}, Mandatory: new(false),
		}
		at := time.Now().Add(time.Hour).Truncate(time.Microsecond)
		later := newEvent("18")
		later.AvailableAt, later.Ordered, later.Payload, later.PayloadBytes = at, true, nil, []byte{0}
		for i, field := range reflect.VisibleFields(reflect.TypeFor[outbox.Event]()) {
			if reflect.ValueOf(full).Field(i).IsZero() && reflect.ValueOf(later).Field(i).IsZero() {
				t.Errorf("this test does not set the field %s", field.Name)
			}
		}
		if err := enqueue(t.Context(), "commit", full, newEvent("19"), later); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		const row = "select concat_ws('|', aggregate_type, aggregate_id, event_type, payload, headers::jsonb, coalesce(routing_key, 'null'), " +
			"coalesce(exchange, 'null'), coalesce(content_type, 'null'), status, available_at - created_at, coalesce(ordering_key, 'null'), bulk, " +
			"properties::jsonb, mandatory, payload_bytes) from "
		got := queryOne[string](t, pool, row+table+" where id = $1", id)
		if got != `order|17|order.placed|{"b":1,  "b":2}|{"a": 1, "b": ["c"]}|key||x/y|PENDING|01:30:00|customer/7|t|{"priority": 5}|f` {
			t.Errorf("%s: %s", name, got)
		}
		got = queryOne[string](t, pool, row+table+" where aggregate_id = '19' order by sequence desc limit 1")
		if got != `order|19|order.placed|{}|null|null|null|PENDING|00:00:00|null|f` {
			t.Errorf("%s: %s", name, got)
		}
		if got := queryOne[time.Time](t, pool, "select max(available_at) from "+table+" where aggregate_id = '18'"); !got.Equal(at) {
			t.Errorf("%s: available at %s, want %s", name, got, at)
		}
		if got := queryOne[string](t, pool, "select max(ordering_key) from "+table+" where aggregate_id = '18'"); got != "order/18" {
			t.Errorf("%s: ordering key %q", name, got)
		}
	}
}

func TestEventsAreRolledBackWithTheTransaction(t *testing.T) {
	t.Parallel()
	pool, enqueueFuncs := newOutbox(t, "outbox", "")
	for name, enqueue := range enqueueFuncs {
		if err := enqueue(t.Context(), "rollback", newEvent("1"), newEvent("2")); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if n := queryOne[int](t, pool, "select count(*) from outbox.events"); n != 0 {
			t.Errorf("%s: rolled back, and there are %d events", name, n)
		}
	}
}

func TestManyEventsKeepTheirOrderAndHaveIDsInOrder(t *testing.T) {
	t.Parallel()
	pool, enqueueFuncs := newOutbox(t, "outbox", "")
	for name, enqueue := range enqueueFuncs {
		events := make([]outbox.Event, 1000)
		for i := range events {
			events[i] = newEvent(fmt.Sprint(i))
		}
		if err := enqueue(t.Context(), "commit", events...); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		wrong := queryOne[int](t, pool, `select count(*) from (
			select row_number() over (order by sequence) - 1 as n, row_number() over (order by id) - 1 as m, aggregate_id from outbox.events) e
			where aggregate_id <> n::text or aggregate_id <> m::text`)
		if n := queryOne[int](t, pool, "with gone as (delete from outbox.events returning 1) select count(*) from gone"); n != 1000 || wrong > 0 {
			t.Errorf("%s: %d events, %d out of order", name, n, wrong)
		}
		if err := enqueue(t.Context(), "commit"); err != nil {
			t.Errorf("%s: no events: %v", name, err)
		}
	}
}

// The payload arrives in both columns, with each mode of the driver.
func TestPayloadTypes(t *testing.T) {
	t.Parallel()
	object := []byte(`{"text": "a \"b\" \\ \n é"}`)
	for _, mode := range []string{"cache_statement", "cache_describe", "exec", "simple_protocol"} {
		pool, enqueueFuncs := newOutbox(t, "outbox", "&default_query_exec_mode="+mode)
		for _, test := range []struct {
			column, as string
			payload    []byte
		}{
			{"payload", "convert_to(payload::text, 'UTF8')", object},
			{"payload_bytes", "payload_bytes", object},
			{"payload_bytes", "payload_bytes", []byte{0, 255, '\\', '\''}},
			{"payload_bytes", "payload_bytes", []byte{}},
		} {
			for name, enqueue := range enqueueFuncs {
				e := newEvent("1")
				if e.Payload = test.payload; test.column == "payload_bytes" {
					e.Payload, e.PayloadBytes = nil, test.payload
				}
				if err := enqueue(t.Context(), "commit", e); err != nil {
					t.Errorf("%s, %s, %q into %s: %v", mode, name, test.payload, test.column, err)
					continue
				}
				got := queryOne[[]byte](t, pool, "select "+test.as+" from outbox.events order by sequence desc limit 1")
				if !bytes.Equal(got, test.payload) {
					t.Errorf("%s, %s, %s: %q became %q", mode, name, test.column, test.payload, got)
				}
			}
		}
	}
}

func TestTraceContextIsTakenFromTheContext(t *testing.T) {
	t.Parallel()
	pool, enqueueFuncs := newOutbox(t, "outbox", "")
	state, err := trace.ParseTraceState("vendor=1")
	if err != nil {
		t.Fatal(err)
	}
	span := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: trace.FlagsSampled, TraceState: state,
	})
	ctx := trace.ContextWithSpanContext(t.Context(), span)
	own := newEvent("1")
	own.Headers = map[string]any{"traceparent": "mine"}
	other := newEvent("1")
	other.Headers = map[string]any{"tenant": "a"}
	for _, test := range []struct {
		ctx   context.Context
		event outbox.Event
		want  string
	}{
		{ctx, newEvent("1"), `{"tracestate": "vendor=1", "traceparent": "00-01000000000000000000000000000000-0200000000000000-01"}`},
		{ctx, other, `{"tenant": "a", "tracestate": "vendor=1", "traceparent": "00-01000000000000000000000000000000-0200000000000000-01"}`},
		{ctx, own, `{"traceparent": "mine"}`},
		{t.Context(), newEvent("1"), "none"},
	} {
		if err := enqueueFuncs["pgx"](test.ctx, "commit", test.event); err != nil {
			t.Fatal(err)
		}
		got := queryOne[string](t, pool, "select coalesce(headers::jsonb::text, 'none') from outbox.events order by sequence desc limit 1")
		if got != test.want {
			t.Errorf("headers %s, want %s", got, test.want)
		}
	}
	if len(other.Headers) != 1 {
		t.Error("the caller's map was changed")
	}
}

func TestErrorsNameTheField(t *testing.T) {
	t.Parallel()
	_, enqueueFuncs := newOutbox(t, "outbox", "")
	long := strings.Repeat("é", 128)
	taken := uuid.New()
	for want, change := range map[string]func(*outbox.Event){
		"AggregateType must not be empty":                func(e *outbox.Event) { e.AggregateType = "" },
		"AggregateID must not be empty":                  func(e *outbox.Event) { e.AggregateID = "" },
		"EventType must not be empty":                    func(e *outbox.Event) { e.EventType = "" },
		"AggregateType must have at most 255 bytes":      func(e *outbox.Event) { e.AggregateType = long },
		"AggregateID must have at most 255 bytes":        func(e *outbox.Event) { e.AggregateID = long },
		"EventType must have at most 255 bytes":          func(e *outbox.Event) { e.EventType = long },
		"ContentType must have at most 255 bytes":        func(e *outbox.Event) { e.ContentType = long },
		"RoutingKey must have at most 255 bytes":         func(e *outbox.Event) { e.RoutingKey = long },
		"Exchange must have at most 255 bytes":           func(e *outbox.Event) { e.Exchange = &long },
		"AggregateID must be UTF-8":                      func(e *outbox.Event) { e.AggregateID = "a\x00" },
		"EventType must be UTF-8":                        func(e *outbox.Event) { e.EventType = "a\xff" },
		"Payload must not be nil":                        func(e *outbox.Event) { e.Payload = nil },
		"Payload is not JSON":                            func(e *outbox.Event) { e.Payload = []byte("{") },
		"Headers must not contain \"x-outbox-attempt\"":  func(e *outbox.Event) { e.Headers = map[string]any{"x-outbox-attempt": 1} },
		"a name in Headers has 256 bytes":                func(e *outbox.Event) { e.Headers = map[string]any{long: 1} },
		"the header CC must be a list":                   func(e *outbox.Event) { e.Headers = map[string]any{"CC": "all"} },
		"the header BCC must be a list":                  func(e *outbox.Event) { e.Headers = map[string]any{"BCC": []string(nil)} },
		"Headers can't be encoded as JSON":               func(e *outbox.Event) { e.Headers = map[string]any{"a": make(chan int)} },
		"Payload and PayloadBytes must not both be set":  func(e *outbox.Event) { e.PayloadBytes = []byte{} },
		"Properties.Expiration must be a whole number":   func(e *outbox.Event) { e.Properties.Expiration = "60s" },
		"from 0 to ten years":                            func(e *outbox.Event) { e.Properties.Expiration = "315360000001" },
		"Properties.ReplyTo must name a real queue":      func(e *outbox.Event) { e.Properties.ReplyTo = "amq.rabbitmq.reply-to" },
		"Properties.AppID must have at most 255 bytes":   func(e *outbox.Event) { e.Properties.AppID = long },
		"Properties.Type must be UTF-8":                  func(e *outbox.Event) { e.Properties.Type = "\x00" },
		"Properties.Timestamp must be in the years":      func(e *outbox.Event) { e.Properties.Timestamp = time.Unix(-1, 0) },
		"Payload must be UTF-8":                          func(e *outbox.Event) { e.Payload = []byte("\"M\xfcller\"") },
		"Headers must not contain zero bytes":            func(e *outbox.Event) { e.Headers = map[string]any{"a": []string{"\\\x00"}} },
		"Delay must not be negative":                     func(e *outbox.Event) { e.Delay = -1 },
		"Delay and AvailableAt must not both be set":     func(e *outbox.Event) { e.Delay, e.AvailableAt = 1, time.Now() },
		"an event with this ID is already in the outbox": func(e *outbox.Event) { e.ID = taken },
	} {
		first, bad := newEvent("1"), newEvent("2")
		first.ID, first.Headers = taken, map[string]any{"no zero byte": `\u0000`}
		change(&bad)
		for name, enqueue := range enqueueFuncs {
			err := enqueue(t.Context(), "rollback", first, bad)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want: %s", name, err, want)
			}
		}
	}
	for name, enqueue := range enqueueFuncs {
		e := newEvent("2")
		e.EventType = ""
		if err := enqueue(t.Context(), "commit", newEvent("1"), e); err == nil || !strings.HasPrefix(err.Error(), `event 2 of 2, ""`) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMissingOutboxIsExplained(t *testing.T) {
	t.Parallel()
	pool, _ := newOutbox(t, "outbox", "")
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	err = outbox.Schema("elsewhere").Enqueue(t.Context(), tx, newEvent("1"))
	if err == nil || !strings.Contains(err.Error(), "`outbox-relay migrate`") {
		t.Error(err)
	}
}
