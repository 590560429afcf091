package integration_test

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// plain is the build for production: the race detector takes memory of its own.
var plain = newVariant("plain")

// peakMemory is the most that the process had resident so far, in MiB: VmHWM of proc(5).
func (p *process) peakMemory() int {
	p.tb.Helper()
	f, err := os.Open(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		p.tb.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		var kib int
		if _, err := fmt.Sscanf(lines.Text(), "VmHWM: %d kB", &kib); err == nil {
			return kib / 1024
		}
	}
	p.tb.Fatal("no VmHWM in /proc")
	return 0
}

// Events of a mebibyte wait, more than the relay may hold in memory, and a trigger keeps them from being finished for a while.
//
//test:slow builds another relay, and sends large events
func TestMemoryIsBounded(t *testing.T) {
	t.Parallel()
	for name, values := range map[string]string{
		"payloads": "to_json(repeat('x', 1 << 20)), null",
		"headers":  "'{}', jsonb_build_object('h', repeat('x', 1 << 20))", // more than AMQP carries
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const limit, events = 200, 300 // MiB resident, and events of one MiB
			o := newOutbox(t)
			c := o.consume("none")
			queue(t, c, "all-"+o.exchange, amqp.Table{"x-max-length": 1}, o.exchange, "#")
			o.exec("create function refuse() returns trigger language plpgsql as $$ begin raise 'refused'; end $$")
			o.exec("create trigger refuse after update on " + o.events + " for each row when (new.status <> 'PUBLISHING') execute function refuse()")
			relay := o.running(plain).relay("--lease=10m").ready()
			o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, headers)
				select 'test', '1', 'large', ` + values + " from generate_series(1, " + strconv.Itoa(events) + ")")
			o.eventually("as much is in flight as may be", func() bool { return relay.metric("outbox_in_flight_events") >= 60 })
			relay.logged("the database refuses an event")
			o.exec("drop function refuse cascade")
			o.eventually("all are finished", func() bool { return o.finished() == events })
			t.Logf("%d MiB resident at most", relay.peakMemory())
			if n := relay.peakMemory(); n > limit {
				t.Errorf("%d MiB resident, want %d at most", n, limit)
			}
			relay.stop()
		})
	}
}

// finished counts what has come to its end.
func (o *outbox) finished() int {
	o.tb.Helper()
	return o.count("select count(*) from " + o.events + " where status in ('PUBLISHED', 'DEAD')")
}

// RabbitMQ's largest message arrives; what is larger is DEAD at once and says why, and takes no neighbour along.
//
//test:slow builds another relay, and sends large events
func TestGiants(t *testing.T) {
	t.Parallel()
	setMaxMessageSize(t, 128<<20)
	o := newOutbox(t)
	c := o.consume("small")
	queue(t, c, "giants-"+o.exchange, amqp.Table{"x-max-length": 1}, o.exchange, "giant")
	l := newLedger()
	o.insert(l, "small", 10)
	o.add("giant", "aggregate_id, payload", "'1', to_json(repeat('x', 100000000))")
	o.add("too large", "aggregate_id, payload", "'1', to_json(repeat('x', 134217728))")
	relay := o.running(plain).relay("--lease=10m", "--max-event-bytes=200000000").ready() // a busy machine needs its time for a claim of 128 MiB
	o.awaitFate("giant", "PUBLISHED", 1, "")
	o.awaitFate("too large", "DEAD", 1, "its payload has 134217730 bytes, which is more than RabbitMQ's setting max_message_size allows")
	o.eventually("the small ones are consumed", func() bool { return c.events() == l.count() })
	t.Logf("%d MiB resident at most", relay.peakMemory())
	relay.stop()
}

// With the default settings the relay stays within the memory limit of the Helm chart, whatever the size of events is.
//
//test:slow builds another relay, and sends large events
func TestOversizeEventIsDead(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	queue(t, o.consume("none"), "all-"+o.exchange, amqp.Table{"x-max-length": 1}, o.exchange, "#")
	o.add("too large", "aggregate_id, payload", "'1', to_json(repeat('x', 150 << 20))")
	o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload)
		select 'test', '1', 'largest', to_json(repeat('x', (16 << 20) - 2)) from generate_series(1, 16)`)
	relay := o.running(plain).relay("--lease=10m").ready()
	o.awaitFate("too large", "DEAD", 1, "have 157286402 bytes, which is more than --max-event-bytes allows")
	o.eventually("the others are published", func() bool { return relay.metric("outbox_published_total") == 16 })
	t.Logf("%d MiB resident at most", relay.peakMemory())
	if n := relay.peakMemory(); n > 256 {
		t.Errorf("%d MiB resident, want 256 at most", n)
	}
	relay.stop()
}

// Each of these events takes little room in the table, but much when it is read, parsed or encoded.
//
//test:slow builds another relay, and sends large events
func TestNoShapeUsesUpMemory(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	queue(t, o.consume("none"), "all-"+o.exchange, amqp.Table{"x-max-length": 1}, o.exchange, "#")
	const numbers = `('{"type": [' || repeat('1e131071,', 9000) || '0]}')::json` // as jsonb, more than a gigabyte when it is read
	shapes := []struct {
		name, column, value, status string
		events                      int
	}{
		{"long numbers in headers", "headers", numbers, "DEAD", 25},
		{"long numbers in properties", "properties", numbers, "DEAD", 2},
		{"long numbers in the payload", "payload", numbers, "PUBLISHED", 2},
		{"many numbers in headers", "headers", "jsonb_build_object('n', array_fill(0, array[3000000]))", "DEAD", 2},
		{"deep headers", "headers", `('{"a":' || repeat('[', 5000) || to_json(repeat('x', 30000)) || repeat(']', 5000) || '}')::jsonb`, "DEAD", 25},
		{"compressible bytes", "payload_bytes", "repeat('x', 15 << 20)::bytea", "PUBLISHED", 10},
	}
	for _, s := range shapes {
		columns, values := s.column, s.value
		if s.status == "DEAD" {
			columns, values = columns+", payload", values+", '{}'"
		}
		o.exec(fmt.Sprintf("insert into %s (aggregate_type, aggregate_id, event_type, %s) select 'test', '1', '%s', %s from generate_series(1, %d)",
			o.events, columns, s.name, values, s.events))
	}
	relay := o.running(plain).relay("--lease=10m").ready()
	for _, s := range shapes {
		o.eventually(s.name+" end as "+s.status, func() bool {
			return o.count(fmt.Sprintf("select count(*) from %s where event_type = '%s' and status = '%s'", o.events, s.name, s.status)) == s.events
		})
	}
	t.Logf("%d MiB resident at most", relay.peakMemory())
	if n := relay.peakMemory(); n > 256 {
		t.Errorf("%d MiB resident, want 256 at most", n)
	}
	relay.stop()
}
