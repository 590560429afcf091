package integration_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// olderRevision is the last git revision with the pre-release schema.
const olderRevision = "2cca929"

// older is the relay of olderRevision.
var older variant = sync.OnceValues(func() (string, error) {
	dir := filepath.Join(filepath.Dir(binary), "older")
	path := filepath.Join(dir, "outbox-relay")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	out, err := exec.Command("sh", "-euc", `git -C .. archive "$1" | tar -x -C "$2"; cd "$2"; go build -o outbox-relay .`, "sh", olderRevision, dir).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building the relay of revision %s, which needs the whole history of the repository: %w\n%s", olderRevision, err, out)
	}
	return path, nil
})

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

// mustRun runs a command that has to succeed.
func (o *outbox) mustRun(args ...string) {
	o.tb.Helper()
	if code, said := o.run(args...); code != 0 {
		o.tb.Fatalf("%s: exit code %d and %s", args, code, said)
	}
}

// The steps of docs/install.md, "From a pre-release schema".
//
//test:slow builds an older revision
func TestMoveFromPreReleaseSchema(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	before := o.running(older)
	before.mustRun("migrate")
	c := o.consume("good")
	relay := before.relay("--unroutable=dead").ready()
	enqueue := func(name, eventType, key, delay string) {
		o.exec(`select outbox.enqueue('a', $1::text, $2, '{"number": 0}', ordering_key => $3, available_at => now() + $4::text::interval)`,
			name, eventType, key, delay)
	}
	await := func(condition string) {
		t.Helper()
		o.eventually(condition, func() bool { return o.count("select count(*) from outbox.events where "+condition) == 1 })
	}
	enqueue("dead", "unbound", "k", "0")
	await("status = 'DEAD'")
	enqueue("held", "good", "k", "0")
	enqueue("scheduled", "good", "k", "1 day")
	enqueue("sent", "good", "", "0")
	await("held_at is not null")
	await("status = 'PUBLISHED'")
	relay.stop()
	o.exec(`select outbox.first_seen('billing', id), outbox.is_latest('billing', 'a', '1', sequence), outbox.count_failure('mail', id, 'no')
		from outbox.events where status = 'PUBLISHED'`)

	const fingerprint = `select hashtext(concat(array(select e from outbox.events e order by id), array(select v from outbox.schema_version v),
		array(select oid from pg_class where relnamespace = 'outbox'::regnamespace order by 1)))`
	untouched := o.count(fingerprint)
	o.allCommandsRefuse("Drain it with the old binary")
	if code, said := o.run("migrate"); code != 1 || o.count(fingerprint) != untouched {
		t.Fatalf("migrate did not fail, or the schema has changed: exit code %d and %s", code, said)
	}

	page, err := os.ReadFile("../docs/install.md")
	steps := regexp.MustCompile("(?s)<!-- run: psql move-\\w+ -->\n```sql\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(steps) != 2 {
		t.Fatalf("the page has %d steps: %v", len(steps), err)
	}
	o.exec(steps[0][1])
	o.mustRun("migrate")
	o.exec(steps[1][1])
	o.pool.Reset() // because of its prepared statements
	if o.count(`select count(*) from outbox_old.inbox where not outbox.first_seen('billing', event_id)
		and not outbox.is_latest('billing', 'outbox', 'a', '1', 1) and outbox.count_failure('mail', event_id, 'no') = 2`) != 1 {
		t.Error("the inbox was not copied")
	}
	o.exec("drop schema outbox_old cascade")
	for _, command := range [][]string{{"migrate"}, {"run", "--http-addr="}} {
		if code, said := before.run(command...); code != 1 {
			t.Errorf("the old %s on the new schema: exit code %d and %s", command, code, said)
		}
	}

	relay = o.relay().ready()
	enqueue("new", "good", "k", "0")
	await("aggregate_id = 'held' and waits_for = 'key'")
	await("aggregate_id = 'new' and waits_for = 'key' and sequence > (select sequence from outbox.inbox_sequences)")
	o.exec("update outbox.events set routing_key = 'good' where status = 'DEAD'")
	o.mustRun("redeliver", "--status=DEAD", "--reason=corrected", "--yes")
	o.eventually("all events arrive but the scheduled one", func() bool { return c.events() == 4 })
	await("aggregate_id = 'scheduled' and waits_for = 'schedule' and available_at > now() + interval '23 hours'")
	relay.stop()
}

// An upgrade as docs/operations.md describes it, while events flow: first the schema, then one relay after another. There is only one
// version yet, so the test makes up the migrations. The second one is too new for the relays.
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
	o.nobodyPays(false)

	o.exec("create or replace view outbox.schema_version as select 99 as version, 98 as oldest_relay")
	o.allCommandsRefuse("needs a build that knows at least version 98")
	for _, relay := range relays {
		if code := relay.exitCode(); code != 1 {
			t.Errorf("a running relay ended with exit code %d", code)
		}
	}
}
