package listener

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// reconnect ends the listener's connection, and waits until a new one works.
func (b *fixture) reconnect(end func()) {
	b.tb.Helper()
	before := b.logged("listener is back")
	end()
	b.eventually("the listener is back", func() bool { return b.logged("listener is back") > before && b.Connected() })
}

func TestTerminatedConnectionComesBack(t *testing.T) {
	t.Parallel()
	b := start(t)
	for range 20 {
		chans.Received(b.ConnectionChanged())
		b.reconnect(b.terminate)
		b.await(b.ConnectionChanged(), "the outbox is told to poll")
		chans.Received(b.Notified())
		b.insert()
		b.await(b.Notified(), "a notification on the new connection")
		b.eventually("there is only the new connection", func() bool { return b.sessions() == 1 })
	}
	want := 20 + min(3, b.logged("no notification within")) // on a slow machine a few pings may take longer than pingTimeout
	if down, back := b.logged("listener is down"), b.logged("listener is back"); down != want || back != want {
		t.Errorf("%d lines of it going down and %d of it coming back, want %d", down, back, want)
	}
}

// A failure often affects both the connection that listens and the one that notifies. The listener must then send its ping again.
func TestPingThatCouldNotBeSentIsSentAgain(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.insteadOfUse.Store(new(func(use func() error) error {
		if b.logged("could not notify itself") < 3 {
			return errors.New("broken pipe")
		}
		return use()
	}))
	b.reconnect(b.terminate)
	if n := b.logged("could not notify itself"); n != 3 {
		t.Errorf("%d pings could not be sent, want 3", n)
	}
}

// If a ping (a notification of the listener to itself) is lost with its connection, the next connection must not be closed because of it.
func TestPingOfALostSessionIsNotMissed(t *testing.T) {
	t.Parallel()
	b := start(t)
	b.eventually("the first ping and the first check have ended", func() bool { return b.uses.Load() >= 2 })
	var isSwallowed atomic.Bool
	b.insteadOfUse.Store(new(func(use func() error) error {
		if isSwallowed.Swap(true) {
			return use()
		}
		b.terminate() // at once, because the listener waits only five seconds for the ping
		return nil
	}))
	b.reconnect(func() { chans.Signal(b.pingRequested) })
	if n := b.logged("listener is down"); n != 1 {
		t.Errorf("the listener was down %d times, want once: the new connection was given up for the old one's ping", n)
	}
}

//test:slow waits for the timeout of a ping
func TestHalfOpenConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	proxy := stacktest.NewProxy(t, url)
	b := listen(t, url, proxy.URL)
	b.eventually("connected", b.Connected)
	b.reconnect(proxy.StallOpen)
	if b.logged("half-open") == 0 {
		t.Error("the log does not say so")
	}
}

// A pooler in transaction mode accepts LISTEN, but delivers no notifications. This test uses another database instead of a pooler, which
// has the same effect.
func TestConnectionThatNeverHearsIsNotTrusted(t *testing.T) {
	t.Parallel()
	b := listen(t, stacktest.NewDatabase(t), stacktest.NewDatabase(t))
	b.eventually("a warning", func() bool { return b.logged("--listen-url") > 0 })
	if b.Connected() {
		t.Error("counts as connected")
	}
}

func TestNotifyOthersWakesOthersOnly(t *testing.T) {
	t.Parallel()
	url := stacktest.NewDatabase(t)
	one, other := listen(t, url, url), listen(t, url, url)
	one.eventually("connected", one.Connected)
	other.eventually("connected", other.Connected)
	later := one.addOutbox("later")
	if err := one.NotifyOthers(t.Context()); err != nil {
		t.Fatal(err)
	}
	one.await(other.RelayNotified(), "the other is woken")
	one.exec("notify outbox_relay, 'later'")
	one.await(later.Requested(), "a later notification has arrived")
	if len(one.RelayNotified()) > 0 || len(other.Requested()) > 0 {
		t.Error("it has woken itself, or the other takes it for an operator")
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
