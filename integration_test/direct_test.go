package integration_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	producer "github.com/outbox-relay/outbox-relay/outbox"
)

func pickOne[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func generateText(r *rand.Rand) string {
	return pickOne(r, "", "", " ", "null", `C:\new "a" 'b' <c>`, "é\n📮", strings.Repeat("漢", 85), fmt.Sprint(r.Int()))
}

func generateHeader(r *rand.Rand, depth int) any {
	if depth > 0 && r.IntN(3) == 0 {
		inner := generateHeader(r, depth-1)
		return pickOne[any](r, []any{}, amqp.Table{}, []any{inner, generateHeader(r, 0)}, amqp.Table{generateText(r): inner})
	}
	return pickOne[any](r, nil, true, false, int64(r.Uint64()), r.NormFloat64(), generateText(r))
}

func generateMessage(r *rand.Rand) amqp.Publishing {
	m := amqp.Publishing{
		MessageId: uuid.NewString(), DeliveryMode: amqp.Persistent, Headers: amqp.Table{},
		ContentType: pickOne(r, "application/json", generateText(r)), ContentEncoding: generateText(r),
		ReplyTo: generateText(r), CorrelationId: generateText(r), Type: generateText(r), AppId: generateText(r),
		Priority:   pickOne(r, 0, 255, uint8(r.Uint32())),
		Expiration: pickOne(r, "", "315360000000", fmt.Sprint(3_600_000+r.IntN(1e9))),
		Timestamp:  pickOne(r, time.Time{}, time.Unix(0, 0), time.Unix(r.Int64N(1<<33), r.Int64N(1e9))),
		Body:       make([]byte, pickOne(r, 0, r.IntN(100), r.IntN(20_000))),
	}
	for i := range m.Body {
		m.Body[i] = byte(r.Uint32())
	}
	if m.ContentType == "application/json" {
		m.Body = fmt.Appendf(nil, ` {"n": "M\u00fcller",  "n": %q, "a": 1e2}`, generateText(r))
	}
	for range 1 + r.IntN(5) {
		m.Headers[generateText(r)] = generateHeader(r, 3)
	}
	return m
}

// payloadsOf returns the body as the value of one of the two columns.
func payloadsOf(m *amqp.Publishing) (payload, payloadBytes []byte) {
	if m.ContentType == "application/json" {
		return m.Body, nil
	}
	return nil, m.Body
}

func enqueueInSQL(t *testing.T, tx pgx.Tx, m *amqp.Publishing) error {
	properties := map[string]any{
		"priority": m.Priority, "expiration": m.Expiration, "reply_to": m.ReplyTo, "correlation_id": m.CorrelationId,
		"content_encoding": m.ContentEncoding, "type": m.Type, "app_id": m.AppId, "timestamp": m.Timestamp.Unix(),
	}
	if m.Timestamp.IsZero() {
		properties["timestamp"] = ""
	}
	payload, payloadBytes := payloadsOf(m)
	_, err := tx.Exec(t.Context(), `select outbox.enqueue('order', 42, 'generated', id => $1, payload => $2, payload_bytes => $3,
		content_type => $4, headers => $5, properties => $6)`, m.MessageId, payload, payloadBytes, m.ContentType, m.Headers, properties)
	return err
}

// enqueueInGo also adds the relay's defaults to m, because the Go package can't turn them off.
func enqueueInGo(t *testing.T, tx pgx.Tx, m *amqp.Publishing) error {
	e := producer.Event{
		ID: uuid.MustParse(m.MessageId), AggregateType: "order", AggregateID: "42", EventType: "generated",
		ContentType: m.ContentType, Headers: m.Headers,
		Properties: producer.Properties{
			Priority: m.Priority, Expiration: m.Expiration, ReplyTo: m.ReplyTo, CorrelationID: m.CorrelationId,
			ContentEncoding: m.ContentEncoding, Type: m.Type, AppID: m.AppId, Timestamp: m.Timestamp,
		},
	}
	e.Payload, e.PayloadBytes = payloadsOf(m)
	m.CorrelationId, m.Type = cmp.Or(m.CorrelationId, "42"), cmp.Or(m.Type, "generated")
	m.AppId, m.ContentType = cmp.Or(m.AppId, "outbox-relay"), cmp.Or(m.ContentType, "application/octet-stream")
	if m.Timestamp.IsZero() {
		if err := tx.QueryRow(t.Context(), "select now()").Scan(&m.Timestamp); err != nil {
			return err
		}
	}
	return producer.Enqueue(t.Context(), tx, e)
}

func TestSameMessageAsWithADirectPublish(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	next, ch, r := o.mailbox(), o.consume("none").channel, rand.New(rand.NewPCG(1, 2))
	const count = 500
	err := pgx.BeginFunc(t.Context(), o.pool, func(tx pgx.Tx) error {
		for range count {
			m := generateMessage(r)
			if err := pickOne(r, enqueueInSQL, enqueueInGo)(t, tx, &m); err != nil {
				return err
			}
			if err := ch.Publish(o.exchange, "generated", false, false, m); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	direct := map[string]amqp.Delivery{}
	for range count {
		m := next()
		direct[m.MessageId] = m
	}
	relay := o.relay()
	for range count {
		got := next()
		want := direct[got.MessageId]
		delete(direct, got.MessageId)
		maps.DeleteFunc(got.Headers, func(name string, value any) bool {
			_, isString := value.(string)
			return isString && strings.HasPrefix(name, "x-outbox")
		})
		if got.DeliveryTag = want.DeliveryTag; !reflect.DeepEqual(got, want) {
			t.Fatalf("through the outbox: %+v\ndirectly: %+v", got, want)
		}
	}
	relay.stop()
}
