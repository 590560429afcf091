package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/command"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/relay"
)

// This file finds the names for TestStableNames in the output of the program: in messages, metrics, the log and JSON.

// addRunningRelay runs a relay, and adds the names in a message, in its metrics, in its log, and in those answers of the API that have no
// Go type. The schema is a pattern, because some labels and keys exist only with many outboxes.
func (s nameSet) addRunningRelay(t *testing.T, conn *pgx.Conn, env map[string]string) {
	port, err := stack.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	stacktest.Exec(t, conn, "select outbox.first_seen('billing', gen_random_uuid())") // for the metric of consumers
	address := fmt.Sprintf("127.0.0.1:%d", port)
	cmd, _ := process(t, "outbox-relay", "run", "--schema=out*", "--exchange=amq.topic", "--log-format=json", "--http-addr="+address)
	cmd.Env = append(cmd.Env, "DATABASE_URL="+env["DATABASE_URL"])
	var log stacktest.Buffer
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	s.addMessage(t, conn, env["AMQP_URL"])

	var metrics string
	stacktest.Eventually(t, "the metrics that need a query", func() bool {
		metrics = get(t, "http://"+address+"/metrics")
		return strings.Contains(metrics, "outbox_consumer_events")
	})
	s.addMetrics(metrics)
	s.addMembers(t, "api error", get(t, "http://"+address+"/api/none"))
	s.addMembers(t, "api status of many", get(t, "http://"+address+"/api/status"))

	// docs/logs.md does not list the keys that the logger adds to each line.
	stacktest.Eventually(t, "a log line about the outbox", func() bool { return strings.Contains(log.String(), "owns the outbox") })
	for line := range strings.Lines(log.String()) {
		var members map[string]any
		_ = json.Unmarshal([]byte(line), &members) // the last line may be incomplete
		for key := range members {
			s.add("log %s", key)
		}
	}
}

// eventWithAllHeaders inserts an event whose message has all headers and properties, as if it was redelivered to the queue $1.
const eventWithAllHeaders = `
	insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, redeliveries, redeliver_to_queue, properties)
	values ('order', '42', 'order.placed', '{}', 'order/42', 1, $1, '{"priority": 1, "expiration": 86400000, "reply_to": "x",
	        "correlation_id": "x", "content_encoding": "x", "type": "x", "app_id": "x", "timestamp": 1}')`

// addMessage adds the headers and properties of a message that the running relay publishes.
func (s nameSet) addMessage(t *testing.T, conn *pgx.Conn, amqpURL string) {
	broker, err := amqp.Dial(amqpURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = broker.Close() }()
	channel, err := broker.Channel()
	if err != nil {
		t.Fatal(err)
	}
	queue, err := channel.QueueDeclare("", false, false, true, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	stacktest.Exec(t, conn, eventWithAllHeaders, queue.Name)
	var status, lastError string
	stacktest.Eventually(t, "the outcome of the event", func() bool {
		err = conn.QueryRow(t.Context(), "select status, coalesce(last_error, '') from outbox.events").Scan(&status, &lastError)
		return err != nil || status == "PUBLISHED" || status == "DEAD"
	})
	if err != nil || status != "PUBLISHED" {
		t.Fatalf("the event with all properties is %s: %s %v", status, lastError, err)
	}
	m, _, err := channel.Get(queue.Name, true)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range m.Headers {
		s.add("header %s %T", name, value)
	}
	for name, hasArrived := range map[string]bool{
		"message_id": m.MessageId != "", "content_type": m.ContentType != "", "delivery_mode": m.DeliveryMode == amqp.Persistent,
		"priority": m.Priority == 1, "expiration": m.Expiration == "86400000", "reply_to": m.ReplyTo == "x",
		"correlation_id": m.CorrelationId == "x", "content_encoding": m.ContentEncoding == "x", "type": m.Type == "x",
		"app_id": m.AppId == "x", "timestamp": m.Timestamp.Unix() == 1,
	} {
		if hasArrived {
			s.add("property %s", name)
		}
	}
}

// addMetrics adds the relay's own metrics in an answer of /metrics, with their types and the names of their labels.
func (s nameSet) addMetrics(text string) {
	for _, metric := range regexp.MustCompile(`(?m)^# TYPE (outbox_\w+) (\w+)\n(.*)`).FindAllStringSubmatch(text, -1) {
		name, kind, firstSeries := metric[1], metric[2], metric[3]
		s.add("metric %s %s", name, kind)
		for _, label := range regexp.MustCompile(`(\w+)="`).FindAllStringSubmatch(firstSeries, -1) {
			if label[1] != "le" { // the bucket of a histogram
				s.add("metric %s label %s", name, label[1])
			}
		}
	}
}

// get returns the body of the answer to a GET, whatever its status code is.
func get(t *testing.T, url string) string {
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// addJSONTypes adds the members of the documents that have an exported Go type. Real output would lack those that are omitted if empty.
func (s nameSet) addJSONTypes() {
	for prefix, value := range map[string]any{
		"status ":                    doctor.Status{},
		"status of many outboxes[].": doctor.Summary{},
		"list ":                      admin.EventPage{},
		"list --held ":               admin.HeldKeys{},
		"show ":                      admin.Detail{},
		"change ":                    admin.Result{},
		"change preview.":            admin.Preview{},
		"pause ":                     admin.PauseResult{},
		"doctor findings[].":         setup.Finding{},
		"version ":                   command.Build{},
		"readyz ":                    relay.Health{},
		"api change request ":        admin.Change{},
		"api pause request ":         admin.PauseChange{},
	} {
		s.addFields(prefix, reflect.TypeOf(value))
	}
}

// addFields adds the JSON members of a struct, and those of the structs in it. Each gets prefix before its name.
func (s nameSet) addFields(prefix string, object reflect.Type) {
	for _, field := range reflect.VisibleFields(object) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		s.add("json %s%s", prefix, name)
		inner := field.Type
		if inner.Kind() == reflect.Slice {
			name += "[]"
			inner = inner.Elem()
		}
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		if inner.Kind() == reflect.Struct {
			s.addFields(prefix+name+".", inner)
		}
	}
}

// addJSONOfCommands runs the commands whose documents have no exported Go type, and adds their outer members. The outbox has to contain a
// PUBLISHED event, so that prune finds one.
func (s nameSet) addJSONOfCommands(t *testing.T, conn *pgx.Conn, env map[string]string) {
	stacktest.Exec(t, conn, "create schema empty") // it is no outbox, so commands report an error for it
	for document, args := range map[string]string{
		"enqueue":        "enqueue --aggregate-type=order --aggregate-id=42 --event-type=order.placed --payload={}",
		"change":         "discard --status=DEAD --dry-run",
		"prune":          "prune --older-than=0s --dry-run",
		"doctor":         "doctor --schema=empty --exchange=amq.topic",
		"status of many": "status --schema=out*",
		"many":           "list --schema=empt*",
	} {
		_, stdout, _ := outboxRelay(t, env, "", strings.Fields(args+" --output=json")...)
		s.addMembers(t, document, stdout)
	}
}

// addMembers adds the outer members of a JSON object, and those of the items of its member "outboxes".
func (s nameSet) addMembers(t *testing.T, document, text string) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &members); err != nil {
		t.Fatalf("%s is no JSON object: %v\n%s", document, err, text)
	}
	for name := range members {
		s.add("json %s %s", document, name)
	}
	var outboxes []map[string]any
	_ = json.Unmarshal(members["outboxes"], &outboxes) // most documents have none
	for _, outbox := range outboxes {
		for name := range outbox {
			s.add("json %s outboxes[].%s", document, name)
		}
	}
}
