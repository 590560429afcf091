package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// A transaction that notifies holds a lock of the whole server until the standby has confirmed its commit. If all writers notified, each
// sample would show nearly all of them waiting for it.
func TestWritersBesideASlowStandbyDoNotQueue(t *testing.T) {
	t.Parallel()
	const writers, outboxes, samples = 16, 5, 100
	server := stacktest.StartServers(t, stack.Options{NoRabbitMQ: true})
	o := newOutboxAt(t, server.DatabaseURL, "tenant_*")
	var tenants []*outbox
	for i := range outboxes {
		tenants = append(tenants, o.inSchema(fmt.Sprint("tenant_", i)))
		tenants[i].migrate()
	}
	stopStandby, err := server.StartSynchronousStandby(t.Context(), 20*time.Millisecond)
	must(t, err)
	defer func() { must(t, stopStandby()) }()
	c, l := o.consume(), newLedger()
	relay := o.relay(noScan).ready()

	writing, stop := context.WithCancel(t.Context())
	defer stop()
	wait := o.writers(l, writers, func(ctx context.Context, w *writer) (err error) {
		for writing.Err() == nil && err == nil {
			w.o = tenants[rand.N(outboxes)]
			err = w.write(ctx, transaction{events: 1})
		}
		return err
	})
	forStandby, forNotify, taken := 0, 0, 0
	o.eventually("enough samples", func() bool {
		const waiting = "select count(*) from pg_stat_activity where wait_event = $1 and application_name not like 'outbox-relay %'"
		forStandby += o.count(waiting, "SyncRep")
		forNotify += o.count(waiting, "object") // the lock on "database 0" of PreCommit_Notify
		taken++
		return taken >= samples && forStandby >= samples*writers/2
	})
	stop()
	wait()
	t.Logf("in %d samples, writers waited %d times for the standby, and %d times for the lock of NOTIFY", taken, forStandby, forNotify)
	if forNotify > forStandby/2 { // notifiers overlap when a new second begins, and for longer on a busy machine
		t.Error("writers queue for notifications")
	}
	o.eventually("all events arrive without a scan", func() bool { return c.events() == l.count() })
	relay.stop()
}
