package integration_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// fate is what the table says became of an event.
type fate struct {
	Status   string
	Attempts int
	Error    string
}

func (o *outbox) fate(eventType string) (f fate) {
	o.tb.Helper()
	if err := o.pool.QueryRow(o.tb.Context(), "select status, attempts, coalesce(last_error, '') from "+o.events+
		" where event_type = $1", eventType).Scan(&f.Status, &f.Attempts, &f.Error); err != nil {
		o.tb.Fatal(err)
	}
	return f
}

// awaitFate waits until the event of this type, the only one, has come to its end after so many attempts.
func (o *outbox) awaitFate(eventType, status string, attempts int, why string) {
	o.tb.Helper()
	o.eventually(eventType+" comes to an end", func() bool {
		f := o.fate(eventType)
		return f.Status == "DEAD" || f.Status == "PUBLISHED"
	})
	if f := o.fate(eventType); f.Status != status || f.Attempts != attempts || !strings.Contains(f.Error, why) {
		o.tb.Errorf("%s: %+v; want %s after %d attempts, because %s", eventType, f, status, attempts, why)
	}
}

// add inserts one event with more columns than the least.
func (o *outbox) add(eventType, columns, values string) {
	o.tb.Helper()
	o.exec("insert into " + o.events + " (aggregate_type, event_type, " + columns + ")" +
		" values ('test', '" + eventType + "', " + values + ")")
}

// Every line of the table in docs/design.md that is the fault of one event.
func TestWhatBecomesOfAnEvent(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.consume("ack.#")
	const two = 2 // --max-attempts
	events := []struct {
		eventType, column, values string // of the aggregate's id, the payload, and one more column
		status                    string
		attempts                  int
		why                       string
	}{
		{"ack", "headers", `'1', '{}', null`, "PUBLISHED", 1, ""},
		{"return", "headers", `'1', '{}', '{"x-delay": 5000}'`, "DEAD", two, `return.1" (312 NO_ROUTE)`},
		{"missing exchange", "exchange", `'1', '{}', 'nowhere'`, "DEAD", two, `there is no such exchange: exchange "nowhere"`},
		{"long name", "headers", `'1', '{}', jsonb_build_object(repeat('n', 256), 1)`, "DEAD", 1, "has 256 bytes"},
		{"impossible header", "headers", `'1', '{}', '{"CC": "a"}'`, "DEAD", 1, "only an array"},
		{"huge headers", "headers", `'1', '{}', jsonb_build_object('h', repeat('h', 200000))`, "DEAD", 1, "(frame_max)"},
		{"long", "headers", `repeat('k', 255), '{}', null`, "DEAD", 1, "its routing key"},
		{"long in bytes", "routing_key", `'1', '{}', repeat('é', 128)`, "DEAD", 1, "has 256 bytes"},
	}
	for _, e := range events {
		o.add(e.eventType, "aggregate_id, payload, "+e.column, e.values)
	}
	_, err := o.pool.Exec(t.Context(), "insert into "+o.events+` (aggregate_type, aggregate_id, event_type, payload, routing_key)
		values ('test', '1', 'refused', '{}', repeat('k', 256))`)
	if err == nil || !strings.Contains(err.Error(), "too long for type character varying(255)") {
		t.Errorf("an over-long routing key: %v", err)
	}

	relay := o.relay("--routing-key={{.EventType}}.{{.AggregateID}}", "--max-attempts=2", "--backoff-base=50ms")
	dead := 0
	for _, e := range events {
		o.awaitFate(e.eventType, e.status, e.attempts, e.why)
		if e.status == "DEAD" {
			dead++
		}
	}
	o.eventually("each death is logged", func() bool {
		return strings.Count(relay.log.String(), `"level":"DEBUG","msg":"event is DEAD, will not be retried"`) == dead
	})
	for series, want := range map[string]float64{
		`outbox_dead_total{reason="returned"}`:            1,
		`outbox_dead_total{reason="refused"}`:             1,
		`outbox_dead_total{reason="impossible"}`:          5,
		`outbox_publish_failures_total{reason="refused"}`: two,
		`outbox_published_total`:                          1,
	} {
		if got := relay.metric(series); got != want {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
	relay.stop()
}

func TestUnroutableByPolicy(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	for policy, status := range map[string]string{"dead": "DEAD", "accept": "PUBLISHED"} {
		relay := o.relay("--unroutable=" + policy).ready()
		o.insert(newLedger(), policy, 1)
		o.awaitFate(policy, status, 1, "no queue is bound")
		relay.stop()
	}
}

// setMaxMessageSize sets the broker's limit, which is 128 MiB by default, and 16 MiB from RabbitMQ 4.0 on. Newer versions read it from
// the second place.
func setMaxMessageSize(tb testing.TB, bytes int) {
	tb.Helper()
	stacktest.Rabbitmqctl(tb, "eval", fmt.Sprintf(
		"ok = application:set_env(rabbit, max_message_size, %d), persistent_term:put(max_message_size, %[1]d).", bytes))
}

// RabbitMQ closes the channel because of one event of a thousand. The others pay nothing. It does not run beside other tests: the
// size limit is the broker's.
func TestPoisonAmongAThousand(t *testing.T) {
	setMaxMessageSize(t, 3_000_000)
	t.Cleanup(func() { setMaxMessageSize(t, 128<<20) })
	for _, poison := range []struct {
		name, values string // of the exchange and the payload
		attempts     int
		why          string
	}{
		{"missing exchange", "'nowhere', '{}'", 2, `there is no such exchange: exchange "nowhere"`},
		{"too large for this broker", "null, to_json(repeat('x', 4000000))", 1, "its payload has 4000002 bytes, which is more than RabbitMQ's setting max_message_size allows"},
	} {
		t.Run(poison.name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			o.insert(l, "innocent", 500)
			o.add(poison.name, "aggregate_id, exchange, payload", "'1', "+poison.values)
			o.insert(l, "innocent", 499)
			relay := o.relay("--batch-size=1000", "--max-attempts=2", "--backoff-base=50ms")
			o.awaitFate(poison.name, "DEAD", poison.attempts, poison.why)
			o.eventually("the innocent are consumed", func() bool { return c.events() == l.count() })
			o.eventually("the innocent are PUBLISHED at their first attempt", func() bool {
				return o.count("select count(*) from "+o.events+` where event_type = 'innocent' and status = 'PUBLISHED'
					and attempts = 1`) == l.count()
			})
			t.Logf("%d events came twice", c.messages()-c.events())
			relay.stop()
		})
	}
}

func TestQueueDeletedWhileRunning(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	relay := o.relay("--backoff-base=100ms", "--backoff-max=500ms", "--max-attempts=1000").ready()
	before := newLedger()
	o.insert(before, "before", 10)
	o.reconcile(before, c)
	if _, err := c.channel.QueueDelete(c.queue, false, false, false); err != nil {
		t.Fatal(err)
	}
	l := newLedger()
	o.insert(l, "after", 10)
	o.eventually("they come back", func() bool {
		return o.count("select count(*) from "+o.events+" where status = 'FAILED' and last_error like '%no queue is bound%'") == 10
	})
	o.reconcile(l, o.consume())
	relay.stop()
}

// Whether the relay declares it anew or somebody else has to, nothing is lost and nobody dies of it.
func TestExchangeDeletedWhileRunning(t *testing.T) {
	t.Parallel()
	for name, exchangeType := range map[string]string{"declared by the relay": "topic", "by somebody else": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			relay := o.relay("--exchange-type="+exchangeType, "--backoff-base=100ms", "--backoff-max=500ms", "--max-attempts=1000").ready()
			o.insert(l, "before", 10)
			o.reconcile(l, c)
			must(t, c.channel.ExchangeDelete(o.exchange, false, false))
			o.insert(l, "after", 10)
			if exchangeType == "" {
				relay.notReady("broker")
			}
			must(t, c.channel.ExchangeDeclare(o.exchange, "topic", true, false, false, false, nil))
			must(t, c.channel.QueueBind(c.queue, "#", o.exchange, false, nil))
			o.reconcile(l, c)
			relay.ready().stop()
		})
	}
}

// These are the steps of docs/operations.md, "Replacing an exchange". The relay even reconnects while the exchange is missing.
func TestExchangeIsReplacedAtNoAttempt(t *testing.T) {
	t.Parallel()
	o, l := newOutbox(t), newLedger()
	c := o.consume()
	proxy := stacktest.NewProxy(t, o.amqpURL)
	command := func(name string) {
		if code, output := o.run(name, "--reason=test", "--database-url="+o.databaseURL, "--schema="+o.schema); code != 0 {
			t.Fatalf("%s: %s", name, output)
		}
	}
	relay := o.via(o.databaseURL, proxy.URL).relay("--exchange-type=").ready()
	command("pause")
	must(t, c.channel.ExchangeDelete(o.exchange, false, false))
	o.insert(l, "meanwhile", 30)
	proxy.Cut()
	proxy.Resume(t)
	o.eventually("the relay misses the exchange", func() bool {
		_, body := relay.get("/readyz")
		return strings.Contains(body, "does not exist")
	})
	must(t, c.channel.ExchangeDeclare(o.exchange, "topic", true, false, false, false, amqp.Table{"alternate-exchange": "amq.fanout"}))
	relay.ready()
	must(t, c.channel.QueueBind(c.queue, "#", o.exchange, false, nil))
	command("resume")
	o.reconcile(l, c)
	o.noAttemptSpent()
	relay.stop()
}

func TestPermissionTakenAwayWhileRunning(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	mayWrite := func(exchanges string) { stacktest.SetPermissions(t, o.amqpURL, "guest", exchanges) }
	relay := o.relay().ready()
	o.insert(l, "before", 10)
	o.reconcile(l, c)
	mayWrite("^nothing$")
	o.eventually("RabbitMQ denies", func() bool {
		o.insert(l, "refused", 10)
		time.Sleep(3 * time.Second) // a channel of RabbitMQ remembers permissions until it is idle for a second or more
		return strings.Contains(relay.log.String(), "RabbitMQ denies the configured exchange")
	})
	relay.notReady("broker")
	mayWrite(".*")
	o.reconcile(l, c)
	if n := o.count("select max(attempts) from " + o.events); n != 1 {
		t.Errorf("an event has paid %d attempts", n)
	}
	if line := relay.logged("lost the connection to RabbitMQ"); !strings.Contains(line, "permissions; grant them") {
		t.Errorf("logged %s", line)
	}
	relay.ready().stop()
}

// Each event with a wrong exchange spends its own attempts. The others are neither repeated nor pay, and the log stays short.
func TestManyWrongExchangesHarmNoOthers(t *testing.T) {
	t.Parallel()
	o, l := newOutbox(t), newLedger()
	c := o.consume()
	relay := o.relay("--max-attempts=2", "--backoff-base=50ms").ready()
	for range 10 {
		o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, exchange)
			select 'order', '1', 'wrong', '{}', 'typo-' || random() from generate_series(1, 15)`)
		o.insert(l, "innocent", 50)
	}
	o.eventually("each event has spent its own attempts", func() bool {
		return o.count("select count(*) from "+o.events+` where (event_type, status::text, attempts)
			not in (('wrong', 'DEAD', 2), ('innocent', 'PUBLISHED', 1))`) == 0 && c.events() == l.count()
	})
	if n := c.messages() - c.events(); n > 0 {
		t.Errorf("%d events came twice", n)
	}
	for text, limit := range map[string]int{`WARN","msg":"event failed`: 2, `ERROR","msg":"event is DEAD`: 2, "lost the connection": 0} {
		if n := strings.Count(relay.log.String(), text); n > limit {
			t.Errorf("%q was logged %d times", text, n)
		}
	}
	relay.stop()
}
