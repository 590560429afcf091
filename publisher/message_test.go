package publisher

import (
	"bytes"
	"fmt"
	"math"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestHeaderValues(t *testing.T) {
	for text, want := range map[string]any{
		`7`:                      int64(7),
		`-9223372036854775808`:   int64(math.MinInt64),
		`9223372036854775808`:    "9223372036854775808",
		`0.1`:                    0.1,
		`0.30000000000000004`:    0.30000000000000004,
		`1e2`:                    100.0,
		`12.50`:                  12.5,
		`0.10000000000000000001`: "0.10000000000000000001",
		`1e400`:                  "1e400",
		`1e-400`:                 "1e-400",
		`0.0`:                    0.0,
		`"é"`:                    "é",
		`true`:                   true,
		`null`:                   nil,
		`[1,"a",[null]]`:         []any{int64(1), "a", []any{nil}},
		`{"a":{"b":1.5}}`:        amqp.Table{"a": amqp.Table{"b": 1.5}},
	} {
		table := amqp.Table{}
		if err := parseHeaders(table, []byte(`{"h":`+text+`}`)); err != nil {
			t.Error(text, err)
		} else if got := table["h"]; fmt.Sprintf("%T %#v", got, got) != fmt.Sprintf("%T %#v", want, want) {
			t.Errorf("%s became %#v, want %#v", text, got, want)
		}
	}
}

// The table in docs/producers.md must list each header that the relay adds. Watermill accepts only strings.
func TestOwnHeadersAreDocumentedStrings(t *testing.T) {
	page, err := os.ReadFile("../docs/producers.md")
	if err != nil {
		t.Fatal(err)
	}
	r, err := parseRoutingKey("")
	if err != nil {
		t.Fatal(err)
	}
	e := &event.Event{}
	for i := range reflect.TypeFor[event.Event]().NumField() { // set all fields, because some headers are only added if their field is set
		switch field := reflect.ValueOf(e).Elem().Field(i); field.Interface().(type) {
		case string:
			field.SetString("text")
		case *string:
			field.Set(reflect.ValueOf(new("text")))
		case int, int64:
			field.SetInt(1)
		}
	}
	e.Oversize = 0
	_, message, err := newMessageBuilder("outbox", r).build(e, 0)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range message.Headers {
		if _, ok := value.(string); !ok {
			t.Errorf("the header %s has the type %T", name, value)
		}
		if !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("the page does not name the header %s", name)
		}
	}
}

func TestRoutingKeys(t *testing.T) {
	e := event.Event{
		ID: uuid.MustParse("01890000-0000-7000-8000-000000000001"), Sequence: 5, Type: "created",
		AggregateType: "order", AggregateID: "42",
	}
	for text, want := range map[string]string{
		"": "created", "{{.EventType}}": "created", "{{ .EventType }}": "created", "fixed": "fixed",
		"{{.AggregateType}}.{{.EventType}}.{{.AggregateID}}.{{.Sequence}}.{{.ID}}": "order.created.42.5." + e.ID.String(),
		`{{if eq .EventType "created"}}new{{end}}`:                                 "new",
	} {
		r, err := parseRoutingKey(text)
		if err != nil {
			t.Fatal(text, err)
		}
		if got, err := r(&e); got != want || err != nil {
			t.Errorf("%s gave %q %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"{{", "{{nothing .EventType}}"} {
		if _, err := parseRoutingKey(text); err == nil {
			t.Error("accepted: ", text)
		}
	}
	// A template may fail for some events. Only these must be affected, so it is no error to configure it.
	r, err := parseRoutingKey("{{slice .AggregateID 0 8}}")
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := newMessageBuilder("", r).build(&e, 0); err == nil || !strings.Contains(err.Error(), "template fails for this event") {
		t.Error(err)
	}
}

// Package config checks the settings more thoroughly, and has tests for that.
func TestOptions(t *testing.T) {
	o := options("")
	o.URLs = urls("amqps://ok/", "http://u:s3cret@h", "amqp://u:s3cret@h:x/", "amqp://u:s3cr%et@h")
	o.CertFile, o.RoutingKey = "only", "{{"
	_, err := New(o)
	for _, part := range []string{"URL number 1: a client certificate needs both", "URL number 2: ", "URL number 3: ", "URL number 4: ", "routing key template: "} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%s is not in %v", part, err)
		}
	}
	if strings.Contains(err.Error(), "s3cr") {
		t.Error(err)
	}
	o = options("amqps://u:s3cret@h/")
	o.CAFile = "/nowhere.pem"
	if _, err := New(o); err == nil || !strings.Contains(err.Error(), "/nowhere.pem") {
		t.Error(err)
	}
}

func FuzzEndpoint(f *testing.F) {
	f.Add("amqp://", "user", "pass", "host:5672", "/vhost")
	f.Add("amqps://", "us/er", "p@ss:w/rd", "[::1]", "/a%2Fb?heartbeat=5")
	f.Fuzz(func(t *testing.T, scheme, user, password, host, rest string) {
		const secret = "s3cr3t"
		at, err := parseEndpoint(scheme + user + ":" + secret + password + "@" + host + rest)
		// With these characters in other places, the secret would not be in the password.
		if strings.ContainsAny(strings.TrimSuffix(scheme, "://")+user, "/?#@%") || strings.Contains(host+rest, "@") {
			return
		}
		if err != nil && strings.Contains(err.Error(), secret) || strings.Contains(at.redacted, secret) {
			t.Error(err, at.redacted)
		}
		if err == nil {
			if _, err := url.Parse(at.redacted); err != nil {
				t.Error(err)
			}
		}
	})
}

// The client must be able to encode each message that build returns, and tableSize must be the size of its encoded headers.
func FuzzMessage(f *testing.F) {
	f.Add("order.created", "order", "42", "key", "exchange", "application/json", `{"traceparent":"00","n":[1,2.5,{"a":null}]}`, int64(1))
	f.Add(strings.Repeat("é", 128), "", "", "", "", "", `{"x-outbox-attempt":1e999,"CC":["a"]}`, int64(-1))
	f.Add("", "", strings.Repeat("a", 255), "", "", "", `[]`, int64(math.MaxInt64))
	r, err := parseRoutingKey("")
	if err != nil {
		f.Fatal(err)
	}
	m := newMessageBuilder("outbox", r)
	f.Fuzz(func(t *testing.T, kind, aggregate, id, key, exchange, contentType, headers string, n int64) {
		const frameMax = 4096
		e := event.Event{
			ID: uuid.Max, Sequence: n, Type: kind, AggregateType: aggregate, AggregateID: id, ContentType: contentType,
			RoutingKey: &key, Exchange: &exchange, Headers: []byte(headers), Attempt: int(n), CreatedAt: time.Unix(n, 0),
		}
		_, msg, err := m.build(&e, frameMax)
		if err != nil {
			if len(err.Error()) > 1000 {
				t.Errorf("a reason of %d bytes", len(err.Error()))
			}
			return
		}
		if err := msg.Headers.Validate(); err != nil {
			t.Error(err)
		}
		for _, short := range []string{key, exchange, msg.Type, msg.CorrelationId, msg.ContentType, msg.MessageId} {
			if len(short) > 255 {
				t.Errorf("%d bytes", len(short))
			}
		}
		if size := tableSize(msg.Headers); size != len(encoded(t, msg.Headers)) {
			t.Errorf("tableSize returns %d, want %d: %v", size, len(encoded(t, msg.Headers)), msg.Headers)
		}
		if msg.Headers[headerPrefix+"sequence"] != fmt.Sprint(n) || msg.Headers[headerPrefix+"attempt"] != fmt.Sprint(n) {
			t.Error(msg.Headers)
		}
	})
}

// encoded returns a table in the format of AMQP 0-9-1, 4.2.5.5, with RabbitMQ's field types.
func encoded(t *testing.T, table amqp.Table) []byte {
	var b bytes.Buffer
	for name, v := range table {
		b.WriteByte(byte(len(name)))
		b.WriteString(name)
		encodeField(t, &b, v)
	}
	return append([]byte{0, 0, 0, 0}, b.Bytes()...)
}

func encodeField(t *testing.T, b *bytes.Buffer, v any) {
	switch v := v.(type) {
	case nil:
		b.WriteByte('V')
	case bool:
		b.Write([]byte{'t', 0})
	case int64:
		b.Write(make([]byte, 9))
	case float64:
		b.Write(make([]byte, 9))
	case string:
		b.Write(make([]byte, 5))
		b.WriteString(v)
	case []any:
		b.Write(make([]byte, 5))
		for _, v := range v {
			encodeField(t, b, v)
		}
	case amqp.Table:
		b.WriteByte('F')
		b.Write(encoded(t, v))
	default:
		t.Errorf("%T", v)
	}
}
