package integration_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// The server itself ends, or refuses to write.
//
//test:slow waits for several outages in turn
func TestDatabaseServerOutages(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o, ctx := newOutboxAt(t, servers.DatabaseURL, "outbox"), context.Background()
	o.migrateWithRoles()
	c, l := o.consumeDurably(o.amqpURL), newLedger()
	o.fillSegment()
	relay := o.via(o.as("relay", "outbox_relay"), o.amqpURL).relay(hasty...).ready()

	start := func(tb testing.TB) { must(tb, servers.Postgres.Start(ctx)) }
	configure := func(statement string) func(tb testing.TB) {
		return func(tb testing.TB) {
			o := o.of(tb)
			o.exec(statement)
			o.exec("select pg_reload_conf()")
		}
	}
	o.endure(t, "database", relay, l, c, []outage{
		{name: "restarted", begin: func(tb testing.TB) { must(tb, servers.Postgres.Stop(ctx)) }, end: start},
		{name: "killed", begin: func(tb testing.TB) { must(tb, servers.Postgres.Kill()) }, end: start},
		{
			name:  "read-only",
			begin: configure("alter system set default_transaction_read_only = on"),
			end:   configure("alter system reset default_transaction_read_only"),
		},
		{name: "a standby until it is promoted", begin: func(tb testing.TB) {
			must(tb, servers.Postgres.Stop(ctx))
			must(tb, os.WriteFile(filepath.Join(servers.Dir, "postgres", "standby.signal"), nil, 0o600))
			start(tb)
			o.pool.Reset()
		}, end: func(tb testing.TB) { o.of(tb).exec("select pg_promote()") }},
		{name: "disk full", begin: func(tb testing.TB) {
			o := o.of(tb)
			must(tb, servers.Postgres.LimitFileSize(int64(o.count("select pg_relation_size('outbox.events')"))))
			o.fillUp()
		}, end: func(tb testing.TB) {
			relay.meets(tb, "could not extend file")
			must(tb, servers.Postgres.LimitFileSize(0))
		}},
	})
	relay.stop()
}

// The server is well, and the relay's connections are not.
//
//test:slow waits for several outages in turn
func TestDatabaseConnectionOutages(t *testing.T) {
	t.Parallel()
	servers := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, servers.DatabaseURL, "outbox")
	o.migrateWithRoles()
	c, l := o.consumeDurably(o.amqpURL), newLedger()
	proxy := stacktest.NewProxy(t, o.as("relay", "outbox_relay"))
	relay := o.via(proxy.URL, o.amqpURL).relay(hasty...).ready()

	guest := o.as("guest", "outbox_writer")
	var leave func()
	terminate := func(tb testing.TB) {
		o.of(tb).exec("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'relay'")
	}
	o.endure(t, "database", relay, l, c, []outage{
		{name: "backends terminated", begin: terminate, end: func(testing.TB) {}, brief: true},
		{name: "too many connections", begin: func(tb testing.TB) {
			o.of(tb).exec("alter role relay connection limit 0")
			terminate(tb)
		}, end: func(tb testing.TB) { o.of(tb).exec("alter role relay connection limit -1") }, writable: true, setup: true},
		{name: "server full", begin: func(tb testing.TB) {
			leave = crowd(guest)
			relay.signal(syscall.SIGSTOP) // or it could be quicker than the guests to take a connection that becomes free
			terminate(tb)
			stacktest.Eventually(tb, "the guests have taken the relay's connections", func() bool {
				conn, err := pgx.Connect(tb.Context(), guest)
				if err != nil {
					return strings.Contains(err.Error(), "53300") // too_many_connections
				}
				must(tb, conn.Close(tb.Context()))
				return false
			})
			relay.signal(syscall.SIGCONT)
		}, end: func(tb testing.TB) {
			relay.meets(tb, "remaining connection slots are reserved")
			leave()
		}},
		{name: "port refuses", begin: func(testing.TB) { proxy.Cut() }, end: proxy.Resume, writable: true},
		{name: "stalled", begin: func(testing.TB) { proxy.Stall() }, end: proxy.Resume, writable: true},
	})
	relay.stop()
}

// meets waits until the log contains this error. If another error came first, this takes a minute, because the log repeats lasting errors once
// a minute.
func (p *process) meets(tb testing.TB, err string) {
	tb.Helper()
	stacktest.Eventually(tb, "the relay meets the error: "+err, func() bool { return strings.Contains(p.log.String(), err) })
}

// crowd takes all connections that the server has for ordinary roles, and each that becomes free, until leave is called.
func crowd(url string) (leave func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var guests []*pgx.Conn
	var taking sync.WaitGroup
	full := make(chan struct{})
	taking.Go(func() {
		told := sync.OnceFunc(func() { close(full) })
		for ctx.Err() == nil {
			conn, err := pgx.Connect(ctx, url)
			if err != nil {
				told()
				time.Sleep(20 * time.Millisecond) // because PostgreSQL starts a process for each attempt
				continue
			}
			guests = append(guests, conn)
		}
	})
	<-full
	return func() {
		cancel()
		taking.Wait()
		for _, conn := range guests {
			_ = conn.Close(context.Background())
		}
	}
}

// fillSegment makes the table larger than a segment of the write-ahead log, so that a limit on files hits the table alone, and
// has every claim need room.
func (o *outbox) fillSegment() {
	o.tb.Helper()
	o.exec("alter table " + o.events + " set (fillfactor = 100, autovacuum_enabled = off)")
	o.exec("insert into " + o.events + ` (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		select 'test', 'a', 'filler', to_json(repeat('x', 1500)), 'PUBLISHED', now() from generate_series(1, 12000)`)
	if size := o.count("select pg_relation_size('" + o.schema + ".events')"); size <= 16<<20 {
		o.tb.Fatalf("the table has only %d bytes", size)
	}
}

// fillUp inserts rows until the table has no room for another one, because PostgreSQL may have added more pages than it needed so far. Its lock
// keeps the relay from finishing before.
func (o *outbox) fillUp() {
	o.tb.Helper()
	o.exec(`do $do$
declare
  size int;
begin
  lock table outbox.events in share row exclusive mode;
  foreach size in array array[1500, 100] loop
    loop
      begin
        insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, published_at)
        values ('test', 'a', 'filler', to_json(repeat('x', size)), 'PUBLISHED', now());
      exception when others then exit;
      end;
    end loop;
  end loop;
end $do$`)
}
