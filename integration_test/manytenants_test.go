package integration_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// One missing binding has made events DEAD in all tenants.
//
//test:slow migrates 200 schemas
func TestOneCommandRedeliversInTwoHundredTenants(t *testing.T) {
	t.Parallel()
	const tenants, locked = 200, 77
	o := newEmptyOutbox(t, "tenant_*")
	for i := range tenants {
		o.exec(fmt.Sprintf("create schema tenant_%d", i))
	}
	o.mustRun("migrate", "--schema=tenant_*")
	var tables []string
	for i := range tenants {
		o.exec(fmt.Sprintf(`insert into tenant_%d.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
			select 'order', n, 'order.placed', '{}', 'DEAD', 'operator' from generate_series(1, 3) n`, i))
		tables = append(tables, fmt.Sprintf("select from tenant_%d.events where status = 'PENDING'", i))
	}
	countPending := func() (n int) {
		for _, table := range tables {
			n += o.count("select count(*) from (" + table + ") e")
		}
		return n
	}
	locker := o.connect()
	defer func() { _ = locker.Close(context.Background()) }()
	_, err := locker.Exec(t.Context(), fmt.Sprintf("begin; lock table tenant_%d.events in exclusive mode", locked))
	must(t, err)

	redeliver := []string{"redeliver", "--schema=tenant_*", "--outbox=tenant_*", "--status=DEAD", "--reason=queue bound", "--yes"}
	began := time.Now()
	o.wantOutput(redeliver, 1, "597 events in total", "[199/199] ",
		fmt.Sprintf("1 of 200 outboxes failed:\ntenant_%d: table events is locked by pid %d", locked, locker.PgConn().PID()))
	t.Log("redeliver took", time.Since(began))
	if n := countPending(); n != 597 {
		t.Errorf("%d events are PENDING, want all but those of the locked outbox", n)
	}

	_, err = locker.Exec(t.Context(), "commit")
	must(t, err)
	if code, said := o.run(redeliver...); code != 0 || strings.Count(said, "will be sent again") != 1 || countPending() != 600 {
		t.Errorf("the same command again: exit code %d and %s", code, said)
	}
}
