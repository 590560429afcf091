package integration_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// inSchema returns an outbox with the same database and vhost, which has no tables yet.
func (o *outbox) inSchema(schema string) *outbox {
	other := *o
	other.schema, other.events = schema, schema+".events"
	return &other
}

// wantOutput runs the binary, and checks its exit code and that its output contains all parts.
func (o *outbox) wantOutput(args []string, wantCode int, parts ...string) {
	o.tb.Helper()
	code, output := o.run(args...)
	for _, part := range parts {
		if code != wantCode || !strings.Contains(output, part) {
			o.tb.Fatalf("%v: exit code %d, want %d and %q in:\n%s", args, code, wantCode, part, output)
		}
	}
}

func writeConfigFile(tb testing.TB, path, text string) {
	tb.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
}

// Each entry's events reach its own vhost, also those of a tenant that is created later.
func TestListOfOutboxesInTheConfigFile(t *testing.T) {
	t.Parallel()
	tenant, shard := newEmptyOutbox(t, "tenant_new"), newEmptyOutbox(t, "outbox")
	tenantConsumer, shardConsumer := tenant.consume("tenants.tenant_new"), shard.consume("placed")
	file := filepath.Join(t.TempDir(), "relay.yaml")
	config := "--config=" + file
	list := fmt.Sprintf(`outboxes:
  - {name: tenants, schema: tenant_*, routing-key: "{{.Outbox}}", scan-interval: 200ms}
  - {name: shard, schema: outbox, database-url: %q, amqp-url: %q, exchange: %s}
`, shard.databaseURL, shard.amqpURL, shard.exchange)
	writeConfigFile(t, file, list)
	tenant.wantOutput([]string{"migrate", config}, 0, "1 outbox up to date")
	relay := tenant.relay(config).ready()
	tenant.wantOutput([]string{"migrate", config, "--outbox=tenants.tenant_new"}, 0, "applying")
	for o, c := range map[*outbox]*consumer{tenant: tenantConsumer, shard: shardConsumer} {
		l := newLedger()
		o.insert(l, "placed", 3)
		o.reconcile(l, c)
	}
	for path, want := range map[string]string{
		"/ui/": "All is well in 2 outboxes", "/ui/outboxes/tenants.tenant_new/": "All is well", "/api/status?outbox=shard": `"PUBLISHED":3`,
	} {
		tenant.eventually(want+" in "+path, func() bool {
			_, body := relay.answer(path)
			return strings.Contains(body, want)
		})
	}
	tenant.eventually("status sees the relay in both outboxes", func() bool {
		_, output := tenant.run("status", config)
		return strings.Contains(output, "2 outboxes, 0 with problems")
	})

	for text, want := range map[string]string{"# moved\n" + list: "nothing has changed", list + "  - name: more\n": `"settings":["outboxes"]`} {
		writeConfigFile(t, file, text)
		relay.signal(syscall.SIGHUP)
		tenant.eventually(want, func() bool { return strings.Contains(relay.log.String(), want) })
	}
	relay.stop()
}

// There are more locked outboxes, and more databases on the frozen server, than the commands have connections.
func TestCommandsPassLockedOutboxesAndFrozenServers(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "tenant_z")
	o.exec("create schema tenant_z")
	locker := o.connect()
	defer func() { _ = locker.Close(context.Background()) }()
	lock := "begin;"
	for i := range 5 {
		o.inSchema(fmt.Sprint("tenant_", i)).migrate()
		lock += fmt.Sprintf("lock table tenant_%d.schema_version;", i)
	}
	if _, err := locker.Exec(t.Context(), lock); err != nil {
		t.Fatal(err)
	}
	working, frozen := stacktest.NewProxy(t, o.databaseURL), stacktest.NewProxy(t, o.databaseURL)
	frozen.Stall()
	frozenURL, err := url.Parse(frozen.URL)
	if err != nil {
		t.Fatal(err)
	}
	list := fmt.Sprintf("outboxes:\n  - {name: t, schema: tenant_*, database-url: %q}\n", working.URL)
	for i := range 15 {
		list += fmt.Sprintf("  - {name: frozen%d, database-url: 'postgres://%s/db%[1]d?connect_timeout=1&sslmode=disable'}\n", i, frozenURL.Host)
	}
	file := filepath.Join(t.TempDir(), "relay.yaml")
	writeConfigFile(t, file, list)
	config := "--config=" + file

	writeConfigFile(t, file+".direct", strings.Replace(list, working.URL, o.databaseURL, 1)) // so that its connections are not counted
	migrate := o.start("migrate", config+".direct")
	o.eventually("migrate waits for a lock", func() bool {
		migrate.alive()
		return strings.Contains(migrate.log.String(), fmt.Sprint("tenant_4: waiting for pid ", locker.PgConn().PID())) &&
			strings.Contains(migrate.log.String(), "tenant_z: applying") && o.count("select count(to_regclass('tenant_z.events'))") == 1
	})
	locked := fmt.Sprint("table schema_version is locked by pid ", locker.PgConn().PID())
	o.wantOutput([]string{"status", config}, 1, "20 of 21 outboxes can't be read", locked, "not tried", "t.tenant_z  0 ")
	if n := working.Accepted(); n > 5 {
		t.Errorf("status has opened %d connections, want one for the pattern and at most four for the outboxes", n)
	}
	o.wantOutput([]string{"doctor", config}, 1, "t.tenant_0, t.tenant_1, t.tenant_2 and 2 more: "+locked, "t.tenant_z: no relay is connected")

	// A tenant that is dropped while migrate runs must not come back.
	if _, err := locker.Exec(t.Context(), "drop schema tenant_4 cascade; commit"); err != nil {
		t.Fatal(err)
	}
	if code := migrate.exitCode(); code != 1 || !strings.Contains(migrate.log.String(), "15 of 20 outboxes failed") {
		t.Errorf("migrate has ended with exit code %d", code)
	}
	if o.count("select count(*) from pg_namespace where nspname = 'tenant_4'") != 0 {
		t.Error("migrate has created the dropped schema again")
	}
}

// The test has its own server, because roles belong to the whole server.
func TestCommandsWorkWithFewConnections(t *testing.T) {
	t.Parallel()
	o := newOutboxAt(t, stacktest.StartServers(t, stack.Options{NoRabbitMQ: true}).DatabaseURL, "outbox")
	limited := o.via(o.as("limited", "pg_monitor"), o.amqpURL)
	o.exec("alter role limited connection limit 3")
	for i := range 8 {
		o.exec(fmt.Sprintf("create schema tenant_%d authorization limited", i))
	}
	limited.wantOutput([]string{"migrate", "--schema=tenant_*"}, 0, "8 outboxes up to date")
	o.exec("alter role limited connection limit 0")
	limited.wantOutput([]string{"status", "--schema=tenant_*"}, 1, "raise the connection limit")
}
