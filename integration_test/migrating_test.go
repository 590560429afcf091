package integration_test

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// This test follows docs/migrating.md while services write all the time. Each event has to arrive once, and the events of an order in their
// order. The PostgreSQL server is the test's own, because roles and the log belong to a whole server.
//
//test:slow moves from several other outboxes in turn
func TestMigrating(t *testing.T) {
	t.Parallel()
	server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true, Instrumented: true})
	platform := newOutboxAt(t, server.DatabaseURL, "outbox")
	platform.exec("create role owner login replication")
	platform.exec("create role service login")
	page := newPage(t, "../docs/migrating.md", server.DatabaseURL, platform.amqpURL)
	for _, test := range []struct {
		name, user, variant string
		old                 oldOutbox
	}{
		{"Debezium", "owner", "", debezium},
		{"DebeziumWithAllTables", "postgres", "debezium-all-tables", debezium}, // only superusers can publish all tables
		{"PartitionedByFlag", "owner", "", partitionedByFlag},
		{"PartitionedByStatus", "owner", "", partitionedByStatus},
		{"DeletedWhenSent", "owner", "", deletedWhenSent},
		{"RestIsMoved", "owner", "own-move", markedWithTime},
		{"Watermill", "owner", "", watermill},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := &migration{t: t, page: page, old: &test.old, variant: test.variant}
			m.prepare(platform, test.user)
			m.follow()
		})
	}
	t.Run("FromMemory", func(t *testing.T) {
		m := &migration{t: t, page: page, old: &partitionedByFlag}
		m.prepare(platform, "owner")
		m.followWithoutTrigger()
	})
}

// migration is a reader who follows the page.
type migration struct {
	t       *testing.T
	outbox  *outbox
	page    *page
	old     *oldOutbox
	variant string // the block of a special case, which changes step 3; may be empty
	arrived *arrivals

	publishFromMemory func(...oldMessage) error // if not nil, services call it after each commit to the old table

	url, serviceURL string // the database, with the roles of the reader and of the services

	services  [4]service
	openOrder service // its transactions are open while the table changes
}

// service writes events about one order, with the numbers 1, 2, 3, and so on.
type service struct {
	order   string
	written int         // the number of the last committed event
	direct  atomic.Bool // whether it inserts into outbox.events
	changed atomic.Bool // whether it has done so
}

// prepare creates a database with the old outbox and with the relay's schema.
func (m *migration) prepare(platform *outbox, user string) {
	m.t.Helper()
	name := strings.ToLower(strings.TrimPrefix(m.t.Name(), "TestMigrating/"))
	platform.exec("create database " + name + " owner owner")
	as := func(user string) string {
		url := strings.Replace(platform.databaseURL, "/postgres?", "/"+name+"?", 1)
		return strings.Replace(url, "//postgres:", "//"+user+":", 1)
	}
	m.url, m.serviceURL = as(user), as("service")
	m.outbox = platform.via(as("postgres"), platform.amqpURL)
	m.outbox.tb = m.t
	var err error
	if m.outbox.pool, err = pgxpool.New(m.t.Context(), m.outbox.databaseURL); err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(m.outbox.pool.Close)
	m.outbox.via(m.url, "").migrate()
	m.outbox.exec(sql.GrantStatements("outbox"))
	m.psql(m.old.create)
	if m.old.usesLog() {
		if m.variant == "debezium-all-tables" {
			m.psql("drop publication dbz_publication; create publication dbz_publication for all tables")
		}
		m.outbox.exec("select pg_create_logical_replication_slot('debezium', 'pgoutput')")
	}
	m.psql("grant select, insert, delete on all tables in schema public to service; grant usage on all sequences in schema public to service")
	m.arrived = m.outbox.recordArrivals()
	for i := range m.services {
		m.services[i].order = strconv.Itoa(i + 1)
	}
	m.openOrder.order = "open"
}

func (m *migration) follow() {
	o := m.outbox
	stopServices := m.startServices()
	stopOldSender := o.runOldSender(m.old)
	m.arrived.more(m.t, oldSenderID)
	m.run(m.old.function)
	m.try()

	relay := m.handOver(stopOldSender)
	// The old table is kept, and the trigger is the bridge.
	stopOldSender()
	m.arrived.more(m.t, relayID)
	// The way back.
	m.changeTable("back")
	if m.variant == "debezium-all-tables" {
		m.variant = "" // the publication now names its tables
	}
	o.allPublished()
	relay.stop()
	if m.old.usesLog() {
		m.psql(m.insertStatement(m.openOrder.order, m.openOrder.written+1))
		m.openOrder.written++
		if m.run("debezium-slot") != "" {
			m.t.Fatal("the slot was dropped with an event that is not sent")
		}
	}
	stopOldSender = o.runOldSender(m.old)
	m.arrived.more(m.t, oldSenderID)

	m.handOver(stopOldSender)
	if m.run("copied") == "" {
		m.t.Error("the query shows no events from the old table")
	}
	m.changeServices()
	m.awaitOldSender()
	stopOldSender()
	if m.old.usesLog() && m.run("debezium-slot") == "" {
		m.t.Error("the slot was kept")
	}
	m.retire(stopServices)
}

// followWithoutTrigger moves services that publish from memory.
func (m *migration) followWithoutTrigger() {
	m.publishFromMemory = m.outbox.oldPublisher()
	stopServices := m.startServices()
	m.arrived.more(m.t, oldSenderID)
	m.outbox.relay()
	m.changeServices()
	m.awaitOldSender()
	m.retire(stopServices)
}

// try runs the trial of step 2. compare would notice if its event were sent.
func (m *migration) try() {
	m.t.Helper()
	trial := strings.Replace(m.block("try"), "-- Your services' INSERT statements", m.insertStatement(m.openOrder.order, -1)+`;
		select 'scanned' from pg_stat_xact_user_tables where relname = 'messages_sent' and seq_scan > 0;`, 1)
	var out string
	m.outbox.eventually("the trial gets its lock", func() bool {
		var err error
		if out, err = m.tryPsql(trial); err != nil && !isLockTimeout(err) {
			m.t.Fatal(err)
		}
		return err == nil
	})
	if strings.Count(out, `"copied"`) != 1 || strings.Contains(out, "scanned") {
		m.t.Fatalf("the trial has to show one event, without a scan of the sent rows:\n%s", out)
	}
}

// isLockTimeout reports whether the page says to try again after err.
func isLockTimeout(err error) bool {
	return err != nil && strings.Contains(err.Error(), "lock timeout")
}

// insertStatement returns the statement with which a service inserts an event into the old table.
func (m *migration) insertStatement(order string, number int) string {
	return strings.NewReplacer("$1", "'"+order+"'", "$2", "("+strconv.Itoa(number)+")").Replace(m.old.insert)
}

// awaitOldSender follows step 4.
func (m *migration) awaitOldSender() {
	m.t.Helper()
	m.outbox.eventually("the old sender has sent its last rows", func() bool {
		return slices.Contains([]string{"0", "DO"}, m.run(m.old.rest)) // the block for Debezium is a DO that ends when this is true
	})
}

// changeServices follows step 6.
func (m *migration) changeServices() {
	m.t.Helper()
	m.outbox.exec("grant outbox_writer to service")
	for i := range m.services {
		m.services[i].direct.Store(true)
		m.outbox.eventually("a service that inserts into outbox.events", m.services[i].changed.Load)
	}
}

// retire follows step 7, and then compares what has arrived with what was written.
func (m *migration) retire(stopServices func()) {
	m.t.Helper()
	m.outbox.eventually("the table is renamed", func() bool {
		_, err := m.tryPsql(m.block("retire"))
		if err != nil && !isLockTimeout(err) { // autovacuum may hold a lock
			m.t.Fatal(err)
		}
		return err == nil
	})
	if m.publishFromMemory == nil { // a forgotten service works again under the table's old name
		m.psql("alter table " + m.old.table + "_retired rename to " + m.old.table)
		m.psql(m.insertStatement(m.openOrder.order, m.openOrder.written+1))
		m.openOrder.written++
	}
	m.arrived.more(m.t, relayID)
	stopServices()
	m.outbox.allPublished()
	m.compare()
}

// handOver follows steps 3 to 5.
func (m *migration) handOver(stopOldSender func()) *process {
	m.t.Helper()
	if m.variant == "own-move" {
		stopOldSender()
		m.outbox.eventually("events that the old sender has not sent", func() bool { return m.run(m.old.rest) != "0" })
	}
	m.changeTable("hand-over")
	m.awaitOldSender()
	relay := m.outbox.relay()
	m.arrived.more(m.t, relayID)
	return relay
}

// changeTable runs a block that waits for all writers, while one of them has written to the table and has not committed yet.
func (m *migration) changeTable(block string) {
	m.t.Helper()
	conn, err := pgx.Connect(m.t.Context(), m.serviceURL)
	if err != nil {
		m.t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	tx, err := conn.Begin(m.t.Context())
	if err == nil {
		err = m.insert(m.t.Context(), tx, &m.openOrder, 1, false)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	text := m.block(block)
	changed := make(chan error, 1)
	go func() {
		for {
			_, err := m.tryPsql(text)
			if !isLockTimeout(err) {
				changed <- err
				return
			}
		}
	}()
	m.outbox.eventually(block+" waits for a writer", func() bool {
		if len(changed) > 0 {
			m.t.Fatalf("%s has not waited for the writer: %v", block, <-changed)
		}
		return m.outbox.count("select count(*) from pg_locks where relation = $1::regclass and not granted and mode <> 'RowExclusiveLock'", m.old.table) > 0
	})
	if err := tx.Commit(m.t.Context()); err != nil {
		m.t.Fatal(err)
	}
	m.openOrder.written++
	if err := stacktest.Await(m.t, changed, block); err != nil {
		m.t.Fatal(err)
	}
}

// compare compares what has arrived with what was written.
func (m *migration) compare() {
	m.t.Helper()
	arrived := m.arrived.all(m.t)
	services := []*service{&m.openOrder}
	for i := range m.services {
		services = append(services, &m.services[i])
	}
	for _, s := range services {
		want := make([]int, s.written)
		for i := range want {
			want[i] = i + 1
		}
		if got := arrived[s.order]; !slices.Equal(got, want) {
			m.t.Errorf("order %s: %d events were written, and these arrived: %v", s.order, s.written, got)
		}
	}
}

// block returns a block of the page as the reader adapts it.
func (m *migration) block(name string) string {
	m.t.Helper()
	text := m.page.blocks[name]
	if text == "" {
		m.t.Fatalf("the page has no block %q", name)
	}
	if name == "hand-over" {
		const publication = "ALTER PUBLICATION dbz_publication DROP TABLE public.old_outbox;\n"
		switch m.variant {
		case "debezium-all-tables":
			text = strings.Replace(text, publication, m.page.blocks[m.variant], 1)
		case "own-move":
			text = strings.Replace(text, "COMMIT;", m.page.blocks[m.variant]+"COMMIT;", 1)
		}
	}
	text = strings.NewReplacer("new.sent IS NOT TRUE", m.old.isNew, "sent IS NOT TRUE", m.old.isUnsent).Replace(text)
	if m.old.usesLog() {
		text = strings.Replace(text, "-- Only for Debezium: ", "", 1)
	}
	return strings.ReplaceAll(text, "old_outbox", m.old.table)
}

// run runs a block of the page, and returns the output.
func (m *migration) run(name string) string {
	m.t.Helper()
	return m.psql(m.block(name))
}

func (m *migration) psql(code string) string {
	m.t.Helper()
	out, err := m.tryPsql(code)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

func (m *migration) tryPsql(code string) (output string, err error) {
	psql := exec.CommandContext(m.t.Context(), "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--tuples-only", "--no-align", m.url)
	psql.Stdin = strings.NewReader(code)
	out, err := psql.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w\n%s\n%s", err, code, out)
	}
	return strings.TrimSpace(string(out)), nil
}
