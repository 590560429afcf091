package integration_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestMissingSchemaSaysMigrate(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	for _, args := range [][]string{
		append([]string{"run", "--http-addr="}, o.flags()...),
		{"status"},
	} {
		code, said := o.run(args...)
		if code != 1 || !strings.Contains(said, "outbox-relay migrate") {
			t.Errorf("%s: exit code %d and %s", args[0], code, said)
		}
	}
}

func TestLogSaysWhenOneOfManyOutboxesIsMigrated(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "tenant_a")
	o.exec("create schema tenant_a")
	relay := o.relay("--schema=tenant_*", "--scan-interval=100ms")
	relay.says("outbox can't be served: the others go on", "tenant_a", "not migrated")
	o.migrate()
	relay.says("outbox can be served now", "tenant_a")
	relay.stop()
}

// A server that is away when the relay starts, or goes away later, is waited for, and /readyz says for which.
func TestOutagesAreWaitedOut(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"PostgreSQL", "RabbitMQ"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			o := newOutbox(t)
			database, broker := stacktest.NewProxy(t, o.databaseURL), stacktest.NewProxy(t, o.amqpURL)
			proxy, part := database, "database"
			if server == "RabbitMQ" {
				proxy, part = broker, "broker"
			}
			c := o.consume()
			l := newLedger()
			o.insert(l, "before", 10)
			proxy.Cut()
			relay := o.via(database.URL, broker.URL).relay(noScan, "--confirm-timeout=2s")
			relay.notReady(part)
			if server == "PostgreSQL" { // the relay is also not ready before its first attempt
				relay.says("waiting for the database")
			}
			proxy.Resume(t)
			relay.ready()
			if server == "PostgreSQL" {
				relay.says("database works again")
			}
			o.reconcile(l, c)

			for range 2 {
				proxy.Cut()
				relay.notReady(part)
				o.insert(l, "in the outage", 10)
				proxy.Resume(t)
				relay.ready()
				o.reconcile(l, c)
			}
			if n := o.count("select max(attempts) from " + o.events); n > 1 {
				t.Errorf("an outage has cost attempts: %d", n)
			}
			relay.stop()
		})
	}
}

// notReady waits for /readyz to say 503 and name this part as the reason.
func (p *process) notReady(part string) {
	p.tb.Helper()
	last := ""
	defer func() {
		if p.tb.Failed() {
			p.tb.Log("/readyz: ", last)
		}
	}()
	stacktest.Eventually(p.tb, "/readyz says that the "+part+" is away", func() bool {
		p.alive()
		status, body := p.get("/readyz")
		last = fmt.Sprint(status, " ", body)
		var said map[string]any
		return status == 503 && json.Unmarshal([]byte(body), &said) == nil && said["ready"] == false && said[part] != "ok" && said[part] != ""
	})
}

func TestSchemaOfAnyName(t *testing.T) {
	t.Parallel()
	for _, schema := range []string{`Ünï"; drop table x;-- 📮 it's \ {{.}} %s`, `shop@eu $1 $a$ -- :x USING a.b\`, strings.Repeat("ß", 31) + "x"} {
		t.Run(schema, func(t *testing.T) {
			t.Parallel()
			o := newEmptyOutbox(t, schema)
			inSchema := []string{"--schema=" + schema}
			if code, said := o.run(append([]string{"migrate"}, inSchema...)...); code != 0 {
				t.Fatalf("migrate: exit code %d and %s", code, said)
			}
			c := o.consume()
			relay := o.relay(noScan).ready()
			l := newLedger()
			o.insert(l, "inserted", 3)
			o.insertDue(l, "scheduled", 1, "now() + interval '100 milliseconds'")
			o.reconcile(l, c)

			enqueue := append([]string{
				"enqueue", "--aggregate-type=order", "--aggregate-id=17", "--event-type=order.placed", `--payload={"number": 0}`,
			}, inSchema...)
			if code, said := o.run(enqueue...); code != 0 {
				t.Errorf("enqueue: exit code %d and %s", code, said)
			}
			o.eventually("the event by hand is consumed", func() bool { return c.events() == 5 })
			o.allPublished()
			code, said := o.run(append([]string{"status", "--output=json"}, inSchema...)...)
			var status struct {
				Events map[string]int
				Relays []any
			}
			if err := json.Unmarshal([]byte(said), &status); code != 0 || err != nil {
				t.Fatalf("status: exit code %d, %v and %s", code, err, said)
			}
			if status.Events["PUBLISHED"] != 5 || len(status.Relays) != 1 {
				t.Errorf("status: %s", said)
			}

			const id = "01890000-0000-7000-8000-000000000001"
			o.mustRun(append(enqueue, "--ordering-key=k", "--id="+id)...)
			o.allPublished()
			o.mustRun(append(enqueue, "--ordering-key=k", "--delay=1h")...)
			for _, command := range []string{
				"doctor --exchange=" + o.exchange, "list", "list --held", "show " + id, "discard --status=PENDING --reason=why --yes",
				"redeliver --reason=why --yes " + id, "prune --older-than=0s",
			} {
				o.mustRun(append(strings.Fields(command), inSchema...)...)
			}
			o.allPublished()
			relay.stop()
		})
	}
}

func TestSeveralMigrateAtOnce(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	applied := 0
	var mu sync.Mutex
	var all sync.WaitGroup
	for range 8 {
		p := o.start("migrate")
		all.Go(func() {
			<-p.ended
			mu.Lock()
			defer mu.Unlock()
			if code := p.cmd.ProcessState.ExitCode(); code != 0 {
				t.Errorf("exit code %d and %s", code, p.log.String())
			}
			if said := p.log.String(); strings.Contains(said, "applying version 1") && !strings.Contains(said, "another process has applied") {
				applied++
			}
		})
	}
	all.Wait()
	if applied != 1 {
		t.Errorf("%d of them applied version 1", applied)
	}
	if code, said := o.run("migrate"); code != 0 || !strings.Contains(said, "up to date") {
		t.Errorf("once more: exit code %d and %s", code, said)
	}
}

// A host name that does not resolve is waited for like any server that is away, and told once.
func TestHostsThatDoNotResolve(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	began := time.Now()
	relay := o.via("postgres://postgres:"+rand.Text()+"@nowhere.invalid/shop", "amqp://relay:"+rand.Text()+"@nowhere.invalid/").relay()
	relay.notReady("broker")
	relay.notReady("database")
	told := func(message string) (n int) {
		for _, line := range relay.lines(0) {
			if line.Msg == message && strings.Contains(line.Error, "nowhere.invalid") {
				n++
			}
		}
		return n
	}
	for _, once := range []string{"no connection to RabbitMQ, retrying", "waiting for the database"} {
		o.eventually(once, func() bool { return told(once) > 0 })
	}
	time.Sleep(2 * time.Second) // it tries on
	for _, once := range []string{"no connection to RabbitMQ, retrying", "waiting for the database"} {
		if n, minutes := told(once), int(time.Since(began).Minutes()); n > 1+minutes { // it is repeated once a minute
			t.Errorf("%q was said %d times in %d minutes", once, n, minutes)
		}
	}
	if _, said := relay.answer("/readyz"); !strings.Contains(said, "nowhere.invalid") {
		t.Errorf("/readyz: %s", said)
	}
	relay.stop()
}

func TestSequenceThatWentBackIsLogged(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insertDue(newLedger(), "moved", 3, "now() + interval '1 hour'")
	o.exec("alter sequence outbox.events_sequence_seq restart")
	relay := o.relay().ready()
	o.eventually("the log has the cure", func() bool { return strings.Contains(relay.log.String(), "select setval") })
	relay.stop()
}
