package publisher

import (
	"fmt"
	"math"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"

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
		`100.0`:                  100.0,
		`12.50`:                  12.5,
		`0.10000000000000000001`: "0.10000000000000000001",
		`1E+21`:                  1e21,
		`-2.50e-7`:               -2.5e-7,
		`1e400`:                  "1e400",
		`1e-400`:                 "1e-400",
		`0.0`:                    0.0,
		`"é"`:                    "é",
		`true`:                   true,
		`null`:                   nil,
		`[1,"a",[null]]`:         []any{int64(1), "a", []any{nil}},
		`{"a":{"b":1.5}}`:        amqp.Table{"a": amqp.Table{"b": 1.5}},
	} {
		if table, err := parseHeaders([]byte(`{"h":` + text + `}`)); err != nil {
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
	message, err := build(e)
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
	if _, _, err := (router{"", r}).route(&e); err == nil || !strings.Contains(err.Error(), "template fails for this event") {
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
	if _, err := New(o); err == nil || !strings.Contains(err.Error(), "reading the CA file: no such file") {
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
