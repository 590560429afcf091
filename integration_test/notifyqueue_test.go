package integration_test

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// PostgreSQL's notification queue belongs to all databases of a server. If another application fills it, each commit that notifies
// fails. A relay must not make services' commits notify then, and has to find their events all the same.
//
//test:slow needs PostgreSQL 18 from conda-forge
func TestFullNotificationQueueFailsNoInsert(t *testing.T) {
	t.Parallel()
	conda := exec.CommandContext(t.Context(), "../scripts/conda", "postgresql=18") // before PostgreSQL 17 the queue always has 8 GB
	conda.Stderr = t.Output()
	bin, err := conda.Output()
	must(t, err)
	server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true, PostgresBin: strings.TrimSpace(string(bin))})
	o := newOutboxAt(t, server.DatabaseURL, "outbox")
	o.exec("alter system set max_notify_queue_pages = 64")
	must(t, server.Postgres.Stop(t.Context()))
	must(t, server.Postgres.Start(t.Context()))
	o.pool.Reset()
	o.migrate()
	c := o.consume()
	l := newLedger()
	o.insertDue(l, "ends the idle time", 1, "now() + interval '15 seconds'") // an idle relay checks the set-up only with a scan
	relay := o.relay(noScan).ready()

	other := o.connect()
	for _, statement := range []string{"listen other", "begin", "select 1"} {
		_, err := other.Exec(t.Context(), statement)
		must(t, err)
	}
	for {
		_, err := o.pool.Exec(t.Context(), "select pg_notify('other', repeat(chr(65 + n % 26), 7900 - n)) from generate_series(1, 5) n")
		if full := (*pgconn.PgError)(nil); errors.As(err, &full) && full.Code == "54000" { // program_limit_exceeded
			break
		}
		must(t, err)
	}
	for range 100 { // the relay still listens at first
		o.insert(l, "with a full queue", 1)
	}
	relay.says("the database is not set up as the relay needs it", "notification queue", "pg_terminate_backend", "postgres")
	relay.says("listener is down: events are found by polling", "notification queue")
	o.insert(l, "with a full queue", 1)
	o.reconcile(l, c) // without a scan

	_, err = other.Exec(t.Context(), "rollback")
	must(t, err)
	relay.says("listener is back")
	relay.ready()
	o.insert(l, "with an empty queue", 1)
	o.reconcile(l, c)
	relay.stop()
}
