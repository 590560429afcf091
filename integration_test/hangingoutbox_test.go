package integration_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// addDead inserts a DEAD event.
func (o *outbox) addDead() {
	o.tb.Helper()
	o.exec("insert into " + o.events + " (aggregate_type, aggregate_id, event_type, payload, status) values ('test', '1', 'placed', '{}', 'DEAD')")
}

// besideShard returns the flag for a list of two outboxes: "healthy" is o, and "shard" is reached through shardURL.
func (o *outbox) besideShard(shardURL, shardSchema string) string {
	o.tb.Helper()
	file := filepath.Join(o.tb.TempDir(), "relay.yaml")
	writeConfigFile(o.tb, file, fmt.Sprintf("outboxes: [{name: healthy, schema: %s}, {name: shard, schema: %s, database-url: %q}]",
		o.schema, shardSchema, shardURL))
	return "--config=" + file
}

func TestRedeliverPassesALockedInbox(t *testing.T) {
	t.Parallel()
	locked := newEmptyOutbox(t, "tenant_a")
	healthy := locked.inSchema("tenant_b")
	for _, o := range []*outbox{locked, healthy} {
		o.migrate()
		o.addDead()
	}
	consumer := locked.connect()
	stacktest.Exec(t, consumer, "begin; lock table tenant_a.inbox")
	healthy.wantOutput([]string{"redeliver", "--schema=tenant_*", "--outbox=*", "--status=DEAD", "--reason=why", "--yes"}, 1,
		"tenant_b: 1 event will be sent again", "1 of 2 outboxes failed:\ntenant_a: ", fmt.Sprint("table inbox is locked by pid ", consumer.PgConn().PID()))
	healthy.wantOutput([]string{"list", "--schema=tenant_*", "--status=DEAD"}, 0, "tenant_a ") // it does not need the inbox
}

// The shard accepts connections, but answers no statement, like a pooler whose server is frozen.
func TestMigratePassesAShardThatOnlyAcceptsConnections(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	shard := stacktest.NewProxy(t, o.databaseURL)
	shard.StallAt("select")
	shardURL := mustParse(t, shard.URL)
	shardURL.RawQuery = "sslmode=disable&connect_timeout=1"
	config := o.besideShard(shardURL.String(), "shard")
	o.wantOutput([]string{"migrate", config}, 1, "healthy: schema outbox: applying", "1 of 2 outboxes failed:\nshard: connecting to PostgreSQL")
}

// The shard freezes in the middle of each command. All commands run at the same time.
//
//test:slow waits for the timeout of a statement
func TestCommandsPassAShardThatFreezes(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.inSchema("shard").migrate()
	running := map[string]*process{}
	for _, test := range []struct{ command, shardSchema, freezeAt string }{
		{"migrate", "empty", "$migration$"},
		{"migrate", "shard", "pg_locks"},
		{"status", "shard", "pg_locks"},
		{"list", "shard", "order by"},
		{"list --held", "shard", "waiting_events"},
		{"redeliver --outbox=* --status=DEAD --reason=why --yes", "shard", "total_count"},
		{"discard --outbox=* --status=DEAD --reason=why --yes", "shard", "total_count"},
		{"pause --outbox=* --reason=why", "shard", ".pause("},
		{"resume --outbox=* --reason=why", "shard", ".resume("},
		{"prune --outbox=*", "shard", "finished_at"},
		{"prune --outbox=* --dry-run", "shard", "finished_at"},
	} {
		shard := stacktest.NewProxy(t, o.databaseURL)
		shard.StallAt(test.freezeAt)
		running[test.command+", frozen at "+test.freezeAt] = o.start(append(strings.Fields(test.command), o.besideShard(shard.URL, test.shardSchema))...)
	}
	for name, p := range running {
		code := p.exitCode()
		output := p.log.String()
		if code != 1 || !strings.Contains(output, "1 of 2 outboxes") || !strings.Contains(output, "PostgreSQL did not answer in time") {
			t.Errorf("%s: exit code %d and\n%s", name, code, output)
		}
	}
}
