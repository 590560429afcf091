package integration_test

import (
	"strings"
	"testing"
	"time"
)

// allCommandsRefuse checks that each command that uses the outbox fails with this message.
func (o *outbox) allCommandsRefuse(message string) {
	o.tb.Helper()
	for _, command := range []string{
		"run --http-addr=", "doctor", "status", "list", "list --held", "show 01890000-0000-7000-8000-000000000001",
		"redeliver --status=DEAD --reason=why --yes", "discard --status=DEAD --reason=why --yes", "prune --older-than=0s", "prune --dry-run",
		"enqueue --aggregate-type=a --aggregate-id=1 --event-type=t --payload={}",
	} {
		if code, said := o.run(strings.Fields(command)...); code != 1 || !strings.Contains(said, message) {
			o.tb.Errorf("%s: exit code %d and %s", command, code, said)
		}
	}
}

func TestCommandsRefuseTheSchemaOfAnotherProgram(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	o.exec("create schema outbox")
	o.exec("create table outbox.schema_version as select 1 as version")
	o.allCommandsRefuse("belongs to another program")
}

// An upgrade as docs/operations.md describes it, while events flow: first the schema, then one relay after another. The test makes up
// two later migrations. The second one is too new for the relays.
//
//test:slow waits until the relays check the version again
func TestUpgradeWithoutAPause(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	c, l := o.consume(), newLedger()
	relays := []*process{o.relay().ready(), o.relay().ready()}
	stop := o.stream(l, 2, 50*time.Millisecond)
	flows := func() {
		t.Helper()
		seen := c.events()
		o.eventually("events flow", func() bool { return c.events() > seen+100 })
	}
	flows()
	o.exec("alter table outbox.events add column later text")
	o.exec("create or replace view outbox.schema_version as select 97 as version, 1 as oldest_relay")
	flows()
	for i := range relays {
		relays[i].stop()
		relays[i] = o.relay().ready()
		flows()
	}
	stop()
	o.reconcile(l, c)
	o.noAttemptSpent()

	o.exec("create or replace view outbox.schema_version as select 99 as version, 98 as oldest_relay")
	o.allCommandsRefuse("needs a build that knows at least version 98")
	for _, relay := range relays {
		if code := relay.exitCode(); code != 1 {
			t.Errorf("a running relay ended with exit code %d", code)
		}
	}
}
