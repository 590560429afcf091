package integration_test

import (
	"fmt"
	"html"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// suggestedCorrection matches a suggested command correct.
var suggestedCorrection = regexp.MustCompile(`outbox-relay correct .* --reason WHY`)

// follow runs the first command correct that advice contains, in a shell. choices are pairs of a placeholder and the operator's value.
func (o *outbox) follow(advice string, choices ...string) {
	o.tb.Helper()
	command := strings.NewReplacer(choices...).Replace(suggestedCorrection.FindString(advice))
	if command == "" {
		o.tb.Fatalf("no correction is suggested: %s", advice)
	}
	shell := exec.CommandContext(o.tb.Context(), "sh", "-c", command+" --yes")
	shell.Env = []string{"DATABASE_URL=" + o.databaseURL, "PATH=" + filepath.Dir(o.binary), "GORACE=atexit_sleep_ms=0"}
	if said, err := shell.CombinedOutput(); err != nil {
		o.tb.Fatalf("%s: %v\n%s", command, err, said)
	}
}

// openChannel returns a channel to the test's vhost, in which the relay's exchange is declared.
func (o *outbox) openChannel() *amqp.Channel {
	o.tb.Helper()
	conn, err := amqp.Dial(o.amqpURL)
	must(o.tb, err)
	o.tb.Cleanup(func() { _ = conn.Close() })
	channel, err := conn.Channel()
	must(o.tb, err)
	must(o.tb, channel.ExchangeDeclare(o.exchange, amqp.ExchangeTopic, true, false, false, false, nil))
	return channel
}

// Each key begins with a wrong event, and each is cured by the command that another place suggests.
func TestSuggestedCorrectionsKeepTheOrder(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	channel := o.openChannel()
	_, err := channel.QueueDeclare("billing", true, false, false, false, nil)
	must(t, err)
	must(t, channel.QueueBind("billing", "order.#", o.exchange, false, nil))
	relay := o.relay("--backoff-base=1h", "--backoff-max=1h").ready()

	id := func(key string, number int) (id string) {
		const query = "select id::text from outbox.events where ordering_key = $1 and payload::text = $2"
		must(t, o.pool.QueryRow(t.Context(), query, key, fmt.Sprint(number)).Scan(&id))
		return id
	}
	run := func(args ...string) string {
		_, said := o.run(args...)
		return said
	}
	status := func(string) string { return run("status") }
	show := func(key string) string { return run("show", id(key, 0)) }
	get := func(path string) string {
		_, body := relay.get(path)
		return html.UnescapeString(body)
	}
	const behind = 71
	tests := []struct {
		key, column, value string
		advice             func(key string) string
	}{
		{"status", "properties", `'{"correlationId": "a"}'::json`, status},
		{"show", "properties", `'{"priority": "high"}'::json`, show},
		{"show a held one", "headers", `'{"CC": "a"}'::json`, func(key string) string { return run("show", id(key, 1)) }},
		{"list", "routing_key", "repeat('ä', 200)", func(string) string { return run("list", "--held") }},
		{"page of failures", "routing_key", "'oder.placed'", func(string) string { return get("/ui/failures") }},
		{"page of the event", "exchange", "'typo'", func(key string) string { return get("/ui/events/" + id(key, 0)) }},
	}
	for _, test := range tests {
		o.exec(fmt.Sprintf(`insert into outbox.events (aggregate_type, aggregate_id, event_type, ordering_key, payload, %s)
			select 'order', '1', 'order.placed', $1, to_json(n), case when n = 0 then %s end from generate_series(0, %d) n`,
			test.column, test.value, behind), test.key)
		o.eventually("the first has failed, and the others are held", func() bool {
			return o.count(`select count(*) from outbox.events where status in ('FAILED', 'DEAD') or status = 'PENDING' and waits_for = 'key'`) == behind+1
		})
		advice := test.advice(test.key)
		if o.count("select count(*) from outbox.events where status = 'DEAD'") > 0 && strings.Contains(advice, "outbox-relay redeliver") {
			t.Errorf("%s suggests a redelivery, which can't help: %s", test.key, advice)
		}
		o.follow(advice, "KEY", "order.placed", "NAME", o.exchange)
		o.allPublished()
	}
	if said := run("status"); strings.Contains(said, "failure") || strings.Contains(said, "ordering key") {
		t.Error(said)
	}

	messages, err := channel.Consume("billing", "", true, false, false, false, nil)
	must(t, err)
	seen := map[string]bool{}
	next := map[any]int{}
	for len(seen) < len(tests)*(behind+1) {
		m := stacktest.Await(t, messages, "a message")
		if seen[m.MessageId] {
			continue
		}
		seen[m.MessageId] = true
		key := m.Headers["x-outbox-ordering-key"]
		if string(m.Body) != fmt.Sprint(next[key]) {
			t.Fatalf("key %q: event %s came in place of %d", key, m.Body, next[key])
		}
		if key == "status" && next[key] == 0 && m.CorrelationId != "a" {
			t.Errorf("the renamed property has the value %q", m.CorrelationId)
		}
		next[key]++
	}
	relay.stop()
}

// All events have a wrong routing key. They are corrected in random order, while the relay retries, holds and releases them.
func TestCorrectionsRaceWithClaimsAndMarks(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume("order.#")
	relay := o.relay("--backoff-base=1ms", "--backoff-max=2ms", "--max-attempts=3").ready()
	const keys, events = 10, 200
	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, ordering_key, routing_key, payload)
		select 'order', '1', 'order.placed', (n % $1)::text, 'typo', json_build_object('number', n) from generate_series(0, $2 - 1) n`, keys, events)
	o.eventually("all are published", func() bool {
		o.exec(`select outbox.correct(array(select id from outbox.events where routing_key = 'typo' order by random() limit 60), 'typo',
			routing_key => 'order.placed')`)
		return o.count("select count(*) from outbox.events where status = 'PUBLISHED'") == events
	})
	o.eventually("all arrive", func() bool { return c.events() == events })
	if n := o.count("select sum(json_array_length(old_values)) from outbox.audit"); n != events {
		t.Errorf("the audit has %d corrections of %d events", n, events)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	arrivedAt := make([]time.Time, events)
	for _, deliveries := range c.deliveries {
		arrivedAt[deliveries[0].number] = deliveries[0].at
	}
	for n := keys; n < events; n++ {
		if arrivedAt[n].Before(arrivedAt[n-keys]) {
			t.Errorf("event %d came before %d", n, n-keys)
		}
	}
	relay.stop()
}
