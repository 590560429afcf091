package integration_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// source starts a relay for one event, and returns the header x-outbox-source of its message.
func (o *outbox) source(next func() amqp.Delivery) string {
	o.tb.Helper()
	eventType := rand.Text()
	o.exec("select "+o.schema+`.enqueue('order', '42', $1, '{}', headers => '{"x-outbox-source": "forged"}')`, eventType)
	relay := o.relay(noScan).ready()
	source := sourceOf(eventType, next)
	o.allPublished()
	relay.stop()
	if !strings.HasPrefix(source, o.schema+"/") {
		o.tb.Fatalf("the source of %s is %q", o.schema, source)
	}
	return source
}

// sourceOf returns the header x-outbox-source of the next message of a type. It skips duplicates of earlier events.
func sourceOf(eventType string, next func() amqp.Delivery) string {
	for {
		if m := next(); m.RoutingKey == eventType {
			return fmt.Sprint(m.Headers["x-outbox-source"])
		}
	}
}

// load runs a dump in the outbox's database.
func (o *outbox) load(dump []byte) {
	o.tb.Helper()
	psql := stacktest.PostgresCommand(o.tb, "psql", "--no-psqlrc", "-1", "-v", "ON_ERROR_STOP=1", o.databaseURL)
	psql.Stdin = bytes.NewReader(dump)
	if out, err := psql.CombinedOutput(); err != nil {
		o.tb.Fatalf("%v\n%s", err, out)
	}
}

// shard returns an outbox without tables in another database, whose relays publish to the same exchange.
func (o *outbox) shard(schema string) *outbox {
	shard := newEmptyOutbox(o.tb, schema)
	shard.amqpURL, shard.exchange = o.amqpURL, o.exchange
	return shard
}

func TestOnlyARestoredOutboxHasTheSameSource(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "shop")
	o.migrate()
	next := o.mailbox()
	template := o.dump() // with all rows, but before a relay has served it
	original := o.source(next)
	backup := o.dump()

	seen := map[string]string{original: "the original"}
	wantNew := func(name string, other *outbox) {
		t.Helper()
		source := other.source(next)
		if seen[source] != "" {
			t.Errorf("%s has the source of %s", name, seen[source])
		}
		seen[source] = name
	}
	shard := o.shard("shop")
	shard.migrate()
	wantNew("a shard", shard)
	renamed := bytes.ReplaceAll(backup, []byte("shop"), []byte("tenant"))
	for _, c := range []struct {
		name, schema string
		dump         []byte
	}{
		{"a copy of a template", "shop", template},
		{"a copy without rows", "shop", o.dump("--schema-only")},
		{"a copy under another name", "tenant", renamed},
		{"a second copy under that name", "tenant", renamed},
	} {
		shard = o.shard(c.schema)
		shard.load(c.dump)
		wantNew(c.name, shard)
	}

	restored := o.shard("shop")
	restored.load(backup)
	if source := restored.source(next); source != original {
		t.Errorf("the restored outbox has the source %s instead of %s", source, original)
	}
	restored.exec("delete from shop.source") // as docs/consumers.md says for a clone
	wantNew("a clone", restored)
}

// The sequence of the new outbox begins at 1 again, so consumers would take its events for old ones.
func TestOutboxThatIsReplacedUnderARelayIsANewSource(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	next := o.mailbox()
	relay := o.relay("--scan-interval=200ms").ready()
	o.insert(newLedger(), "old", 1)
	old := sourceOf("old", next)
	o.allPublished()
	o.exec("alter schema outbox rename to old")
	o.migrate()
	o.insert(newLedger(), "new", 1)
	if sourceOf("new", next) == old {
		t.Errorf("both outboxes have the source %s", old)
	}
	relay.stop()
}

func TestRelaysAndCommandsRefuseARenamedOutboxUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	template := newOutbox(t)
	o := template.inSchema("tenant_a")
	c, l := o.consume(), newLedger()
	o.exec("alter schema outbox rename to tenant_a")
	template.migrate()
	o.insert(l, "before the repair", 3)

	const refusal = "was copied or renamed, and its functions still name schema outbox"
	for _, args := range [][]string{{"run", "--http-addr="}, {"pause", "--reason=test"}, {"status"}, {"doctor"}} {
		if code, said := o.run(append(args, "--schema=tenant_a")...); code == 0 || !strings.Contains(said, refusal) {
			t.Errorf("%s: exit code %d and %s", args[0], code, said)
		}
	}
	relay := o.inSchema("tenant_*").relay("--scan-interval=200ms")
	o.eventually("the relay of a pattern reports it", func() bool { return strings.Contains(relay.log.String(), refusal) })

	o.wantOutput([]string{"migrate", "--schema=tenant_*"}, 0, "repaired")
	o.reconcile(l, c)
	o.mustRun("pause", "--schema=tenant_a", "--reason=test")
	if o.count("select count(*) from tenant_a.pauses") != 1 || o.count("select count(*) from outbox.pauses") != 0 {
		t.Error("the wrong outbox is paused")
	}
	relay.stop()
}
