package scanner

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

func TestWaitForALockIsNotPartOfTheDurationOfAScan(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	locker := table.connect("begin", "lock outbox.events")
	conn := o.db.pool.slots[0].conn // statements that come one after another all take the first slot
	attempts := conn.Stat().AcquireCount()
	scanned := make(chan error)
	go func() {
		_, err := o.Scan(t.Context(), &o.request.CommonArgs)
		scanned <- err
	}()
	stacktest.Eventually(t, "the scan has met the lock twice", func() bool { return conn.Stat().AcquireCount() > attempts+2 })
	if d := o.ScanDuration(); d > 0 {
		t.Errorf("the scan has run for %s while the table was locked", d)
	}
	check(t, locker.Close(t.Context()))
	check(t, <-scanned)
	if o.ScanDuration() == 0 {
		t.Error("the scan has taken no time")
	}
}

// A scan that gets no answer must end soon, because no other begins meanwhile. A scan that is just slow must succeed in the end.
func TestTimeoutOfAScanGrowsUntilItSuffices(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.exec(`alter table outbox.pauses rename to old_pauses;
		create view outbox.pauses as select '' as event_type from pg_sleep(1.5)`)
	o.minScanTimeout = 100 * time.Millisecond
	_, err := o.Scan(t.Context(), &o.request.CommonArgs)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the first scan returns %v", err)
	}
	stacktest.Eventually(t, "a scan succeeds", func() bool {
		_, err := o.Scan(t.Context(), &o.request.CommonArgs)
		return err == nil
	})
}
