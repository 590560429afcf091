package integration_test

import (
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

// behindPooler is the same outbox by way of a pgbouncer in transaction mode of its own.
func (o *outbox) behindPooler(listenURL string, settings ...string) *outbox {
	o.tb.Helper()
	pooler, err := stack.StartPgbouncer(o.tb.Context(), o.databaseURL, settings...)
	if err != nil {
		o.tb.Fatal(err)
	}
	o.tb.Cleanup(func() {
		if err := pooler.Close(); err != nil {
			o.tb.Error(err)
		}
	})
	behind := o.via(pooler.URL, o.amqpURL)
	if behind.listenURL = listenURL; listenURL == throughPooler {
		behind.listenURL = pooler.URL
	}
	return behind
}

// throughPooler stands for the pooler's URL.
const throughPooler = "through the pooler"

// With a direct connection to listen on, everything works through a pooler.
//
//test:slow needs PgBouncer
func TestPoolerAndADirectConnectionToListen(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		values ('order', '1', 'an old one', '{}', 'PUBLISHED', now() - interval '1 year')`)
	c := o.consume()
	behind := o.behindPooler(o.databaseURL)
	relay := behind.relay(noScan).ready()
	l := newLedger()
	for range 50 {
		o.insert(l, "alone", 1)
		o.eventually("it is consumed", func() bool { return c.events() == l.count() })
	}
	o.commitOneByOne(l, 8, 50, 20*time.Millisecond)
	o.insertDue(l, "scheduled", 5, "now() + interval '300 milliseconds'")
	o.insert(l, "burst", 2000)
	if duplicates := o.reconcile(l, c); duplicates != 0 {
		t.Errorf("%d events came twice", duplicates)
	}
	o.eventually("the old one is pruned", func() bool {
		return o.count("select count(*) from "+o.events+" where event_type = 'an old one'") == 0
	})
	if code, said := behind.run("status"); code != 0 || !strings.Contains(said, "relays connected:") {
		t.Errorf("status: exit code %d and %s", code, said)
	}
	if n := o.count("select max(attempts) from " + o.events); n != 1 {
		t.Errorf("%d attempts were needed", n)
	}
	relay.stop()
}

// A pooler takes LISTEN and delivers nothing. The relay notices, says so once, and goes on by its scan, whether it was told
// that the database URL leads to a pooler or not.
//
//test:slow needs PgBouncer
func TestPoolerThatSwallowsNotifications(t *testing.T) {
	t.Parallel()
	for name, listenURL := range map[string]string{"both URLs": throughPooler, "one URL": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			c := o.consume()
			l := newLedger()
			began := time.Now()
			relay := o.behindPooler(listenURL).relay("--scan-interval=500ms")
			stop := o.stream(l, 2, 50*time.Millisecond)
			o.eventually("the relay says what is wrong", func() bool {
				return strings.Contains(relay.log.String(), "transaction-mode pooler: point --listen-url at PostgreSQL itself")
			})
			seen := c.events()
			o.eventually("events go on flowing", func() bool { return c.events() > seen+100 })
			stop()
			o.reconcile(l, c)
			said := 0
			for _, line := range relay.lines(0) {
				if line.Level == "WARN" && strings.Contains(line.Error, "transaction-mode pooler") {
					said++
				}
			}
			if minutes := int(time.Since(began).Minutes()); said < 1 || said > 1+minutes { // it is repeated once a minute
				t.Errorf("it was said %d times in %d minutes", said, minutes)
			}
			o.eventually("no session of the pooler keeps a lock", func() bool {
				return o.count("select count(*) from pg_locks join pg_database d on d.oid = database where locktype = 'advisory' and datname = current_database()") == 0
			})
			status, body := relay.answer("/readyz")
			if status != 200 || !strings.Contains(body, "not connected: events are found by polling") {
				t.Errorf("/readyz: %d %s", status, body)
			}
			for _, path := range []string{"/api/status", "/api/events", "/api/status"} {
				if status, said := relay.answer(path); status != 200 {
					t.Errorf("%s: %d %s", path, status, said)
				}
			}
			relay.stop()
		})
	}
}

// The kind: a pooler that does not do what a session asks for, and does not say so. Whoever reads "unsupported startup parameter" in its log
// lets it ignore all of them; then a session's prepared statements are another's.
//
//test:slow needs PgBouncer
func TestPoolerThatIgnoresSettings(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c := o.consume()
	l := newLedger()
	relay := o.behindPooler("", "ignore_startup_parameters = synchronous_commit, enable_seqscan, enable_bitmapscan, enable_hashjoin, "+
		"enable_mergejoin, jit, plan_cache_mode, default_transaction_isolation, statement_timeout, lock_timeout, idle_session_timeout").relay("--scan-interval=100ms")
	o.commitOneByOne(l, 4, 100, 10*time.Millisecond)
	o.reconcile(l, c)
	for _, line := range relay.lines(0) {
		if strings.Contains(line.Error, "prepared statement") || strings.Contains(line.Msg, "waiting for the database") {
			t.Errorf("the log says %s: %s", line.Msg, line.Error)
		}
	}
	relay.stop()
}
