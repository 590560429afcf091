package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// nextVersion is a build with one more migration, which needs the exclusive lock of the table.
var nextVersion variant = sync.OnceValues(func() (string, error) {
	migration := fmt.Sprintf(`alter table {{.schema}}.events add later text;
		create or replace view {{.schema}}.schema_version as select %d as version, 1 as oldest_relay;`, sql.Version()+1)
	name, err := filepath.Abs("../sql/migration/999_later.sql")
	if err != nil {
		return "", err
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": map[string]string{name: binary + "-later.sql"}})
	for path, text := range map[string]string{binary + "-later.sql": migration, binary + "-overlay.json": string(overlay)} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	return newVariant("next", "-overlay="+binary+"-overlay.json")()
})

// startBackup starts pg_dump for the schemas that match a pattern, and returns when it has its locks. It keeps them until finish is called,
// because nobody reads its output.
func (o *outbox) startBackup(pattern string) (finish func()) {
	o.tb.Helper()
	dump := stacktest.PostgresCommand(o.tb, "pg_dump", "--schema="+pattern, o.databaseURL)
	output, err := dump.StdoutPipe()
	must(o.tb, err)
	must(o.tb, dump.Start())
	_, err = output.Read(make([]byte, 1))
	must(o.tb, err)
	return func() {
		_, err := io.Copy(io.Discard, output)
		must(o.tb, err)
		must(o.tb, dump.Wait())
	}
}

// More outboxes are locked than migrate has connections.
//
//test:slow builds the program with another migration
func TestUpgradeBesideWritersAndABackup(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "tenant_dumped_0")
	for _, schema := range []string{"dumped_0", "dumped_1", "dumped_2", "dumped_3", "dumped_4", "dumped_5", "free"} {
		o.inSchema("tenant_" + schema).migrate()
	}
	c, l := o.consume(), newLedger()
	relay := o.inSchema("tenant_*").relay().ready()
	o.insert(l, "fills the pipe of pg_dump", 1000)
	stop := o.stream(l, 4, 10*time.Millisecond)
	finishBackup := o.startBackup("tenant_dumped_*")

	migrate := o.running(nextVersion).start("migrate", "--schema=tenant_*")
	const upgraded = "select count(*) from information_schema.columns where column_name = 'later'"
	o.eventually("migrate names pg_dump, and has upgraded the free outbox", func() bool {
		migrate.alive()
		return strings.Count(migrate.log.String(), "(pg_dump, role postgres, open for") >= 6 && o.count(upgraded) == 1
	})
	samples, blocked, before := 0, 0, c.events()
	o.eventually("events flow while migrate waits", func() bool {
		samples++
		blocked += o.count(`select least(count(*), 1) from pg_stat_activity
			where datname = current_database() and wait_event = 'relation' and query like 'insert%'`)
		return c.events() > before+1000
	})
	if blocked > samples/4 {
		t.Errorf("writers waited for the table in %d of %d samples", blocked, samples)
	}

	finishBackup()
	if code := migrate.exitCode(); code != 0 || o.count(upgraded) != 7 {
		t.Errorf("exit code %d, %d outboxes upgraded", code, o.count(upgraded))
	}
	stop()
	o.reconcile(l, c)
	relay.stop()
}

// Other clients keep the pooler busy, so each transaction of migrate may get another session.
//
//test:slow needs PgBouncer
func TestMigrateThroughAPooler(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	pooled := o.behindPooler("", "server_round_robin = 1")
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 3 {
		conn := pooled.connect()
		clients.Go(func() {
			defer func() { _ = conn.Close(context.Background()) }()
			for ctx.Err() == nil {
				_, _ = conn.Exec(ctx, "select pg_sleep(0.001)")
			}
		})
	}
	for i := range 5 {
		pooled.wantOutput([]string{"migrate", fmt.Sprint("--schema=tenant_", i)}, 0, "applying version 1")
	}
	pooled.wantOutput([]string{"migrate", "--schema=tenant_*"}, 0, "5 outboxes up to date")
	if n := o.count("select count(*) from pg_locks join pg_database d on d.oid = database where locktype = 'advisory' and datname = current_database()"); n != 0 {
		t.Errorf("%d advisory locks are left in the pooler's sessions", n)
	}
}
