package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
		{"OwnTable", "owner", "", ownTable},
		{"OwnTableWhoseRestIsMoved", "owner", "own-move", ownTable},
		{"Watermill", "owner", "", watermill},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := &migration{t: t, page: page, old: &test.old, variant: test.variant}
			m.prepare(platform, test.user)
			m.follow()
		})
	}
}

// migration is a reader who follows the page.
type migration struct {
	t       *testing.T
	outbox  *outbox
	page    *page
	old     *oldOutbox
	variant string // the block of a special case, which changes step 3; may be empty
	arrived *arrivals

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
	m.run("try")

	relay := m.handOver(stopOldSender)
	// The way back.
	stopOldSender()
	m.changeTable("back")
	o.allPublished()
	relay.stop()
	stopOldSender = o.runOldSender(m.old)
	m.arrived.more(m.t, oldSenderID)

	m.handOver(stopOldSender)
	o.exec("grant outbox_writer to service")
	for i := range m.services {
		m.services[i].direct.Store(true)
		o.eventually("a service that inserts into outbox.events", m.services[i].changed.Load)
	}
	m.run("inserts")
	stopOldSender()
	if m.old.usesLog() {
		m.run("debezium-slot")
	}
	m.run("remove")
	m.arrived.more(m.t, relayID)
	stopServices()
	o.allPublished()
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
	m.outbox.eventually("the old sender has sent its last rows", func() bool {
		return slices.Contains([]string{"0", "DO"}, m.run(m.old.rest)) // the block for Debezium is a DO that ends when this is true
	})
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
		err = m.insert(m.t.Context(), tx, &m.openOrder, 1)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	text := m.block(block)
	changed := make(chan error, 1)
	go func() {
		for {
			_, err := m.tryPsql(text)
			if err == nil || !strings.Contains(err.Error(), "lock timeout") { // the page says to try again then
				changed <- err
				return
			}
		}
	}()
	m.outbox.eventually(block+" waits for a writer", func() bool {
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

// startServices lets the services write until stop is called.
func (m *migration) startServices() (stop func()) {
	var stops []func()
	for i := range m.services {
		s := &m.services[i]
		conn, err := pgx.Connect(m.t.Context(), m.serviceURL)
		if err != nil {
			m.t.Fatal(err)
		}
		m.t.Cleanup(func() { _ = conn.Close(context.Background()) })
		rolledBack := errors.New("rolled back")
		stops = append(stops, repeat(m.t, func(ctx context.Context) error {
			time.Sleep(30 * time.Millisecond) // leaves CPU time to the others
			events := 1 + s.written%3
			direct := s.direct.Load()
			for _, result := range []error{rolledBack, nil} {
				err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
					return errors.Join(m.insert(ctx, tx, s, events), result)
				})
				if err != nil && err.Error() != rolledBack.Error() {
					return err
				}
			}
			s.written += events
			s.changed.Store(direct)
			return nil
		}))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// insert adds the next events of a service.
func (m *migration) insert(ctx context.Context, tx pgx.Tx, s *service, events int) error {
	statement, remove := m.old.insert, m.old.remove
	if s.direct.Load() {
		statement, remove = m.old.direct, ""
	}
	for i := range events {
		if _, err := tx.Exec(ctx, statement, s.order, s.written+i+1); err != nil {
			return fmt.Errorf("inserting an event: %w", err)
		}
	}
	if remove == "" || events == 1 {
		return nil
	}
	_, err := tx.Exec(ctx, remove, s.order)
	return err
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
	if m.old.usesLog() {
		text = strings.Replace(text, "-- Only for Debezium: ", "", 1)
	}
	return strings.ReplaceAll(text, "old_outbox", m.old.table)
}

// run runs a block of the page, and returns the last line of the output.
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

func (m *migration) tryPsql(code string) (lastLine string, err error) {
	psql := exec.CommandContext(m.t.Context(), "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--tuples-only", "--no-align", m.url)
	psql.Stdin = strings.NewReader(code)
	out, err := psql.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w\n%s\n%s", err, code, out)
	}
	text := strings.TrimSpace(string(out))
	return text[strings.LastIndex(text, "\n")+1:], nil
}
