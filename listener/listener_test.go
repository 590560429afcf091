package listener

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Writers must notify while the relay sleeps, and only then.
func TestWritersRingOnlyWhileTheRelayRests(t *testing.T) {
	t.Parallel()
	b := start(t)
	neighbour, err := pgx.Connect(t.Context(), b.pool.Config().ConnString())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = neighbour.Close(context.Background()) }()
	if _, err := neighbour.Exec(t.Context(), "listen outbox_relay"); err != nil {
		t.Fatal(err)
	}
	rings := func() (n int) { // the number of notifications from writers since the last call
		t.Helper()
		b.exec("notify outbox_relay, 'up to here'")
		for {
			got, err := neighbour.WaitForNotification(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			switch got.Payload {
			case "up to here":
				return n
			case "outbox":
				n++
			}
		}
	}
	for range 3 {
		b.insert()
		if n := rings(); n != 0 || b.locks() != 0 {
			t.Fatalf("awake: %d rings, %d locks", n, b.locks())
		}
		b.RequestNotifications(true)
		b.eventually("asleep", b.isAsleep)
		if n := b.locks(); n != 1 {
			t.Fatalf("asleep: %d locks", n)
		}
		drain(b.Notified())
		b.insert()
		b.await(b.Notified(), "the writer rings")
		if n := rings(); n != 1 {
			t.Fatalf("asleep: %d rings", n)
		}
		b.RequestNotifications(false)
		if b.isAsleep() {
			t.Fatal("still asleep")
		}
		b.eventually("the lock is released", func() bool { return b.locks() == 0 })
	}
}

func TestWriterThatBeganBeforeTheLockIsOlderThanAsleepSays(t *testing.T) {
	t.Parallel()
	b := start(t)
	tx, err := b.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	var xid uint64
	if err := tx.QueryRow(t.Context(), "select pg_current_xact_id()").Scan(&xid); err != nil {
		t.Fatal(err)
	}
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	if since, ok := b.WritersNotify(); !ok || since <= xid {
		t.Errorf("asleep since %d, %t; transaction %d may not have noticed", since, ok, xid)
	}
}

func TestTerminatedConnectionComesBackAndTakesTheLockAlong(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.RequestNotifications(true)
	for range 20 {
		b.eventually("asleep", b.isAsleep)
		drain(b.Reconnected())
		b.terminate()
		b.await(b.Reconnected(), "a new connection")
		b.insert() // a lost notification does no harm, because the relay looks for events when Reconnected tells it
		b.eventually("there is only the new connection", func() bool { return b.sessions() == 1 })
	}
	b.eventually("asleep", b.isAsleep)
	if n := b.locks(); n != 1 {
		t.Errorf("%d locks", n)
	}
	text := b.logs.String()
	want := 20 + min(3, strings.Count(text, "no notification within")) // on a slow machine a few pings may take longer than pingTimeout
	if down, back := strings.Count(text, "listener is down"), strings.Count(text, "listener is back"); down != want || back != want {
		t.Errorf("%d lines of it going down and %d of it coming back, want %d", down, back, want)
	}
}

// A failure often affects both the connection that listens and the one that notifies. The listener must then send its ping again.
func TestPingThatCouldNotBeSentIsSentAgain(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	var failures atomic.Int32
	instead := func(send func() error) error {
		if failures.Add(1) <= 3 {
			return errors.New("broken pipe")
		}
		return send()
	}
	b.notify.Store(&instead)
	drain(b.Reconnected())
	b.terminate()
	b.await(b.Reconnected(), "a new connection")
	b.eventually("asleep again", b.isAsleep)
	if n := failures.Load(); n <= 3 {
		t.Errorf("asleep after %d pings, of which 3 could not be sent", n)
	}
}

// If a ping (a notification of the listener to itself) is lost with its connection, the next connection must not be closed because of it.
func TestPingOfALostSessionIsNotMissed(t *testing.T) {
	t.Parallel()
	b := start(t)
	swallowed := make(chan struct{})
	instead := func(send func() error) error {
		select {
		case <-swallowed:
			return send()
		default:
			close(swallowed)
			b.terminate() // at once, because the listener waits only five seconds for the ping
			return nil
		}
	}
	b.notify.Store(&instead)
	drain(b.Reconnected())
	b.RequestNotifications(true) // sends a ping
	b.await(swallowed, "the ping is swallowed")
	b.await(b.Reconnected(), "a new connection")
	b.eventually("asleep, on the new connection", b.isAsleep)
	if n := strings.Count(b.logs.String(), "listener is down"); n != 1 {
		t.Errorf("the listener was down %d times, want once: the new connection was given up for the old one's ping", n)
	}
}

func TestHalfOpenConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	proxy := stacktest.NewProxy(t, url)
	b := listen(t, url, proxy.URL)
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	drain(b.Reconnected())
	proxy.StallOpen()
	b.await(b.Reconnected(), "the half-open connection is replaced")
	b.eventually("asleep again", b.isAsleep)
	if !strings.Contains(b.logs.String(), "half-open") {
		t.Error("the log does not say so")
	}
}

// A pooler in transaction mode accepts LISTEN, but delivers no notifications. The listener must not take the lock there. This test uses
// another database instead of a pooler, which has the same effect.
func TestConnectionThatNeverHearsIsNotTrusted(t *testing.T) {
	t.Parallel()
	elsewhere := stacktest.NewDatabase(t)
	b := listen(t, stacktest.NewDatabase(t), elsewhere)
	b.RequestNotifications(true)
	b.eventually("a warning", func() bool {
		return strings.Contains(b.logs.String(), "--listen-url")
	})
	if b.Connected() || b.isAsleep() {
		t.Error("counts as connected")
	}
	if n := b.count("select count(*) from pg_locks where locktype = 'advisory' and mode = 'ShareLock' and " +
		"objsubid = 1 and pid in (select pid from pg_stat_activity where application_name = '" + name + "' and datname = '" +
		elsewhere[strings.LastIndex(elsewhere, "/")+1:strings.Index(elsewhere, "?")] + "')"); n != 0 {
		t.Errorf("%d locks were taken", n)
	}
}

func TestRingWakesOthersOnly(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	one, other := listen(t, url, url), listen(t, url, url)
	one.eventually("connected", one.Connected)
	other.eventually("connected", other.Connected)
	drain(other.Notified())
	if err := one.NotifyOthers(t.Context()); err != nil {
		t.Fatal(err)
	}
	one.await(other.Notified(), "the other is rung")
	one.RequestNotifications(true) // the ping arrives after the notification from NotifyOthers
	one.eventually("asleep", one.isAsleep)
	select {
	case <-one.Notified():
		t.Error("it rang itself")
	default:
	}
}

// An outage of a minute costs at most 30 attempts, and the first one after it comes within 5 seconds.
func TestReconnectsAreNeitherManyNorLate(t *testing.T) {
	for range 100 {
		waits := New(Options{}).backOff
		attempts := 0
		for total := time.Duration(0); total < time.Minute; attempts++ {
			wait := waits.NextBackOff()
			if wait > 5*time.Second {
				t.Fatalf("waits %s", wait)
			}
			total += wait
		}
		if attempts > 30 {
			t.Fatalf("%d attempts in a minute", attempts)
		}
	}
}

// A suspended listener must not make writers notify, and must not reconnect until Resume is called.
func TestSuspendedListenerKeepsNobodyRinging(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	b.Suspend(errors.New("the queue is full"))
	if b.isAsleep() || b.Connected() {
		t.Error("still asleep or connected")
	}
	b.eventually("the lock is gone", func() bool { return b.locks() == 0 })
	b.eventually("the connection is gone", func() bool { return b.sessions() == 0 })
	if !strings.Contains(b.logs.String(), "the queue is full") {
		t.Error("the log does not say why")
	}
	b.Resume()
	b.eventually("asleep again", b.isAsleep)
	if !strings.Contains(b.logs.String(), "listener is back") {
		t.Error("the log does not say that it is back")
	}
}

// The trigger does not notify if PostgreSQL's notification queue is a quarter full, because a relay would notice this too late. The queue
// has 8 GB, which is too much to fill in a test, so this test lowers the trigger's limit.
func TestWritersDoNotRingWhileTheQueueFillsUp(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	limited := ""
	if err := b.pool.QueryRow(t.Context(), "select replace(pg_get_functiondef('outbox.ring'::regproc), '0.25', '0')").Scan(&limited); err != nil {
		t.Fatal(err)
	}
	b.exec(limited)
	neighbour, err := pgx.Connect(t.Context(), b.pool.Config().ConnString())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = neighbour.Close(context.Background()) }()
	if _, err := neighbour.Exec(t.Context(), "listen outbox_relay"); err != nil {
		t.Fatal(err)
	}
	b.insert()
	if rang := b.count("select count(*) from outbox.events where rang"); rang != 1 {
		t.Errorf("%d events found the relay asleep, want 1", rang)
	}
	b.exec("notify outbox_relay, 'after the event'")
	for {
		got, err := neighbour.WaitForNotification(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		switch got.Payload {
		case "outbox":
			t.Fatal("the writer rang")
		case "after the event":
			return
		}
	}
}

// A session that keeps the doorbell lock of one outbox must not keep the relay from sleeping on another.
func TestOutboxesShareTheConnectionButNotTheLock(t *testing.T) {
	t.Parallel()
	b := start(t)
	other := b.Subscribe("other")
	tx, err := b.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if _, err := tx.Exec(t.Context(), "select pg_advisory_xact_lock($1)", other.lockKey); err != nil {
		t.Fatal(err)
	}
	otherIsAsleep := func() bool { _, ok := other.WritersNotify(); return ok }
	other.RequestNotifications(true)
	b.RequestNotifications(true)
	b.eventually("asleep", b.isAsleep)
	b.insert()
	b.await(b.Notified(), "the writer rings")
	if otherIsAsleep() || len(other.Notified()) > 0 {
		t.Error("the other outbox has its lock, or was notified")
	}
	_ = tx.Rollback(t.Context())
	b.eventually("the other outbox gets its lock", otherIsAsleep)
	other.Close()
	b.eventually("only one lock is left", func() bool { return b.locks() == 1 && b.isAsleep() })
}
