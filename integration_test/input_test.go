package integration_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// mailbox receives whatever the relay publishes, as it is.
func (o *outbox) mailbox() (next func() amqp.Delivery) {
	o.tb.Helper()
	conn, err := amqp.Dial(o.amqpURL)
	if err != nil {
		o.tb.Fatal(err)
	}
	o.tb.Cleanup(func() { _ = conn.Close() })
	messages, err := (&consumer{}).subscribe(conn, o.exchange, nil)
	if err != nil {
		o.tb.Fatal(err)
	}
	return func() amqp.Delivery {
		o.tb.Helper()
		return stacktest.Await(o.tb, messages, "a message")
	}
}

// JSON and other formats share one table.
func TestPayloadsOfEveryType(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	next := o.mailbox()
	relay := o.relay(noScan).ready()
	for _, column := range []struct {
		name, contentType string
		same              []any // arrive byte for byte
		refused           []any // by PostgreSQL
	}{
		{
			name: "payload", contentType: "application/json",
			same: []any{
				" {\"b\": 12345678901234567890, \"a\": 1e2,\n\t\"a\": [ ]} ", `"\u0000 é 📮"`, `""`, "null", `{"n":"M\u00fcller"}`, `"C:\\new"`,
				`"` + strings.Repeat("x", 1<<20) + `"`,
			},
			refused: []any{"", "{", "\xff"},
		},
		{
			name: "payload_bytes", contentType: "application/octet-stream",
			same:    []any{[]byte{}, []byte("\x00\xff\xfe"), []byte(`"C:\\new" \x41`), slices.Repeat([]byte{0, 255}, 1<<19)},
			refused: []any{nil},
		},
	} {
		insert := func(payload any) error {
			_, err := o.pool.Exec(t.Context(), "insert into "+o.events+
				" (aggregate_type, aggregate_id, event_type, "+column.name+") values ('test', '1', $2, $1)", payload, column.name)
			return err
		}
		arrives := func(payload any, want string) {
			if err := insert(payload); err != nil {
				t.Errorf("%s refuses %.40q: %v", column.name, payload, err)
				return
			}
			if m := next(); string(m.Body) != want || m.ContentType != column.contentType {
				t.Errorf("%s: %.60q arrives as %.60q of type %s", column.name, payload, m.Body, m.ContentType)
			}
		}
		for _, payload := range column.same {
			arrives(payload, fmt.Sprintf("%s", payload))
		}
		for _, payload := range column.refused {
			if insert(payload) == nil {
				t.Errorf("%s takes %q", column.name, payload)
			}
		}
	}
	o.allPublished()
	if n := o.count("select max(attempts) from " + o.events); n != 1 {
		t.Errorf("an event has paid %d attempts", n)
	}
	relay.stop()
}

func TestHeadersOfEveryType(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	next := o.mailbox()
	relay := o.relay()
	o.add("headers", "aggregate_id, payload, headers", `'1', '{}', '{
		"text": "é 📮", "empty": "", "true": true, "null": null, "integer": -7, "20 digits": 12345678901234567890,
		"fraction": 0.25, "array": [1, "a", [null], {"b": false}], "object": {"in": {"side": [2.5]}},
		"x-outbox-attempt": 99, "x-outbox": "other", "X-Outbox": "other", "X-OUTBOX-Source": "other", "x_outbox": "other", " x-outbox": "other",
		"x-outboxes": "mine", "traceparent": "00-1-2-01"}'`)
	got := next().Headers
	var id string
	must(t, o.pool.QueryRow(t.Context(), "select id from outbox.source").Scan(&id))
	want := amqp.Table{
		"text": "é 📮", "empty": "", "true": true, "null": nil, "integer": int64(-7),
		"20 digits": "12345678901234567890", "fraction": 0.25, "array": []any{int64(1), "a", []any{nil}, amqp.Table{"b": false}},
		"object": amqp.Table{"in": amqp.Table{"side": []any{2.5}}}, "x-outboxes": "mine", "traceparent": "00-1-2-01",
		"x-outbox-attempt": "1", "x-outbox-sequence": "1", "x-outbox-source": o.schema + "/" + id,
		"x-outbox": o.schema, "x-outbox-aggregate-type": "test", "x-outbox-aggregate-id": "1",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %#v\nwant %#v", got, want)
	}
	relay.stop()
}
