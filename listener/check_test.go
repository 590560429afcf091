package listener

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/sql"
)

const takeNotifiersLock = "select pg_advisory_xact_lock((x'6f75746e'::bigint << 32) + generate_series(0, 3))"

// addOutbox creates another outbox in the database, and returns its open subscription.
func (b *fixture) addOutbox(schema string) *Subscription {
	b.tb.Helper()
	if err := b.useConn(b.tb.Context(), func(conn *pgx.Conn) error { return sql.Migrate(b.tb.Context(), conn, schema, nil) }); err != nil {
		b.tb.Fatal(err)
	}
	return b.Subscribe(schema)
}

// begin runs statements in a transaction, which is rolled back at the end of the test unless it has ended before.
func (b *fixture) begin(statements string) pgx.Tx {
	b.tb.Helper()
	tx, err := b.pool.Begin(b.tb.Context())
	if err == nil {
		b.tb.Cleanup(func() { _ = tx.Rollback(context.Background()) })
		_, err = tx.Exec(b.tb.Context(), statements)
	}
	if err != nil {
		b.tb.Fatal(err)
	}
	return tx
}

// beginSilentCommit returns a transaction that has inserted an event and has run the trigger, but will not notify.
func (b *fixture) beginSilentCommit(schema string) pgx.Tx {
	b.tb.Helper()
	notifier := b.begin(takeNotifiersLock)
	defer func() { _ = notifier.Rollback(b.tb.Context()) }()
	return b.begin(fmt.Sprintf(insertInto+"; set constraints all immediate", schema))
}

func (b *fixture) commit(tx pgx.Tx) {
	b.tb.Helper()
	if err := tx.Commit(b.tb.Context()); err != nil {
		b.tb.Fatal(err)
	}
}

// awaitChecks waits until the listener has used a connection n more times. All but the last of these uses have been handled then.
func (b *fixture) awaitChecks(n int64) {
	b.tb.Helper()
	before := b.uses.Load()
	b.eventually("checks", func() bool { return b.uses.Load() >= before+n })
}

// awaitRest waits until the listener has used no connection between two looks.
func (b *fixture) awaitRest() {
	b.tb.Helper()
	last := int64(-1)
	b.eventually("the checks have ended", func() bool {
		before := last
		last = b.uses.Load()
		return last == before
	})
}

// The notifier writes to an outbox that this listener does not serve. The silent writer commits long after it.
func TestSilentWriterWakesOnlyItsOutbox(t *testing.T) {
	t.Parallel()
	b := start(t)
	quiet := b.addOutbox("quiet")
	b.addOutbox("elsewhere").Close()
	silent := b.beginSilentCommit("outbox")
	b.exec(fmt.Sprintf(insertInto, "elsewhere"))
	b.awaitChecks(5)
	if len(b.Notified()) > 0 {
		t.Error("the outbox was woken before the commit")
	}
	b.commit(silent)
	b.await(b.Notified(), "the outbox is woken")
	if len(quiet.Notified()) > 0 {
		t.Error("an outbox without events was woken")
	}
}

func TestSilentWriterDoesNotWaitForAnotherOfItsOutbox(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.addOutbox("elsewhere")
	b.beginSilentCommit("outbox")
	b.commit(b.beginSilentCommit("outbox"))
	b.exec(fmt.Sprintf(insertInto, "elsewhere"))
	b.await(b.Notified(), "the outbox is woken")
}

func TestWriterThatIsCommittingDuringAReconnectIsFound(t *testing.T) {
	t.Parallel()
	b := start(t)
	silent := b.beginSilentCommit("outbox")
	b.reconnect(b.terminate)
	b.commit(silent)
	b.await(b.Notified(), "the outbox is woken")
}

func TestWriterThatIsCommittingWhenTheSubscriptionBeginsIsFound(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.addOutbox("late").Close()
	b.awaitRest()
	silent, late := b.beginSilentCommit("late"), b.Subscribe("late")
	b.commit(silent)
	b.await(late.Notified(), "the outbox is woken")
}

// PostgreSQL may deliver a notification before its writer has released the lock.
func TestWriterThatIsSilencedAfterTheNotificationIsFound(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.begin(takeNotifiersLock)
	b.exec(`notify outbox_relay, E'elsewhere\n1'`)
	b.awaitChecks(3)
	b.insert()
	b.await(b.Notified(), "the outbox is woken")
}

func TestOutboxIsCheckedAgainAfterItWasLockedOrReplaced(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.addOutbox("elsewhere").Close()
	counter := func() (oid uint32) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.withoutCounter["outbox"] == nil {
			oid = b.counter
		}
		return oid
	}
	lock := b.begin("alter sequence outbox.commits cache 1")
	b.eventually("the counter is left out", func() bool { b.exec(fmt.Sprintf(insertInto, "elsewhere")); return counter() == 0 })
	b.await(b.Notified(), "the outbox is woken instead")
	b.commit(lock)
	b.eventually("the counter is back, without a notification", func() bool { return counter() != 0 })

	before := counter()
	b.exec("alter schema outbox rename to old")
	if err := b.useConn(t.Context(), func(conn *pgx.Conn) error { return sql.Migrate(t.Context(), conn, "outbox", nil) }); err != nil {
		t.Fatal(err)
	}
	b.eventually("the new counter is found", func() bool {
		b.exec(fmt.Sprintf(insertInto, "elsewhere"))
		return counter() != 0 && counter() != before
	})
}

func TestNotifierWakesItsOutboxOnce(t *testing.T) {
	t.Parallel()
	l := New(Options{})
	s := l.Subscribe("outbox")
	for i, step := range []struct {
		notified, counter int64 // the number in a notification, or else the value that a check reads
		wakes             bool
	}{{1, 0, true}, {0, 1, false}, {3, 0, true}, {0, 3, true}, {0, 3, false}, {0, 1, true}} {
		if step.notified > 0 {
			s.recordNotification("", step.notified)
		} else {
			s.recordCounter(step.counter, false)
		}
		if woken := len(s.Notified()) > 0; woken != step.wakes {
			t.Errorf("step %d: woken is %t", i, woken)
		}
		chans.Received(s.Notified())
	}
}

func TestCounterThatCanNotBeReadStopsNoOther(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(b *fixture){
		"locked":  func(b *fixture) { b.begin("alter sequence broken.commits cache 1") },
		"dropped": func(b *fixture) { b.exec("drop schema broken cascade") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := start(t)
			b.addOutbox("elsewhere")
			b.addOutbox("broken")
			for i := range 4 {
				if i == 1 { // after a check has read the counter
					fault(b)
				}
				b.commit(b.beginSilentCommit("outbox"))
				b.exec(fmt.Sprintf(insertInto, "elsewhere"))
				b.await(b.Notified(), "the outbox is woken")
			}
		})
	}
}

// A lock that stayed in a session of the pool would make all writers notify.
func TestCancelledChecksLeaveNoLock(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.insert()
	counter := uint32(b.count("select 'outbox.commits'::regclass::oid::bigint"))
	counters, known := make([]uint32, 3000), make([]int64, 3000)
	for i := range counters {
		counters[i] = counter
	}
	conn, err := pgx.ConnectConfig(t.Context(), b.pool.Config().ConnConfig)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	check := func(timeout time.Duration) error {
		batch := &pgx.Batch{}
		batch.Queue(fmt.Sprint("set local statement_timeout = ", timeout.Milliseconds()))
		batch.Queue(sql.ForDatabase().CheckCommits, pgx.NamedArgs{"counters": counters, "known": known})
		return conn.SendBatch(t.Context(), batch).Close()
	}
	if err := check(0); err != nil {
		t.Fatal(err)
	}
	cancelled := 0
	b.eventually("many checks were cancelled, each at another point", func() bool {
		if check(time.Millisecond+rand.N(4*time.Millisecond)) != nil {
			cancelled++
		}
		return cancelled >= 50
	})
	if n := b.count("select count(*) from pg_locks where locktype = 'advisory' and pid = $1", conn.PgConn().PID()); n != 0 || conn.IsClosed() {
		t.Errorf("%d locks are left; the connection is closed: %t", n, conn.IsClosed())
	}
}
