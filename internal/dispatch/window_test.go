package dispatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

func batchOf(sizes ...int) *batch {
	f := &batch{claim: scanner.Claim{ID: uuid.New()}, leaseRenewedAt: time.Now()}
	for _, size := range sizes {
		f.claim.Events = append(f.claim.Events, event.Event{ID: uuid.New(), Payload: make([]byte, size)})
	}
	return f
}

func TestWindowBoundsEventsAndBytes(t *testing.T) {
	w := newWindow(5, 1000)
	room := func(want scanner.Limit) {
		t.Helper()
		if got, ok := w.awaitRoom(t.Context(), 3); !ok || got != want {
			t.Errorf("room for %+v, %t; want %+v", got, ok, want)
		}
	}
	room(scanner.Limit{Events: 3, Bytes: 1000})
	one, two := batchOf(100, 100, 100), batchOf(600)
	w.add(one)
	room(scanner.Limit{Events: 2, Bytes: 700})
	w.add(two)
	room(scanner.Limit{Events: 1, Bytes: 100})
	w.remove(one)
	room(scanner.Limit{Events: 3, Bytes: 400})
	w.remove(two)
	if w.inFlight() != 0 {
		t.Errorf("%d in flight at the end", w.inFlight())
	}
}

func TestFullWindowBlocks(t *testing.T) {
	for name, full := range map[string]*batch{
		"of events":              batchOf(0, 0, 0, 0, 0),
		"of bytes":               batchOf(1000),
		"of more than its bytes": batchOf(5000),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWindow(5, 1000)
				w.add(full)
				got := make(chan bool, 1)
				go func() {
					_, ok := w.awaitRoom(t.Context(), 3)
					got <- ok
				}()
				synctest.Wait()
				select {
				case <-got:
					t.Fatal("there is room")
				default:
				}
				w.remove(full)
				if !<-got {
					t.Error("no room after the batch was removed")
				}
				w.add(full)
				ctx, cancel := context.WithCancel(t.Context())
				go func() {
					_, ok := w.awaitRoom(ctx, 3)
					got <- ok
				}()
				synctest.Wait()
				cancel()
				if <-got {
					t.Error("room although the context has ended")
				}
			})
		})
	}
}

func TestLeasesOlderThan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWindow(10, 1000)
		old := batchOf(1, 1)
		w.add(old)
		time.Sleep(time.Minute)
		w.add(batchOf(1))
		for range 2 {
			if leases := w.batchesWithLeaseOlderThan(time.Minute); len(leases) != 1 || leases[0] != old {
				t.Errorf("old leases: %+v", leases)
			}
		}
		w.recordRenewal([]*batch{old}, time.Now())
		if again := w.batchesWithLeaseOlderThan(time.Minute); len(again) != 0 {
			t.Errorf("old leases just after they were renewed: %+v", again)
		}
		time.Sleep(time.Minute)
		if later := w.batchesWithLeaseOlderThan(time.Minute); len(later) != 2 {
			t.Errorf("%d old leases a minute later", len(later))
		}
	})
}

// inFlight returns the number of events in flight.
func (w *window) inFlight() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.events
}

// No confirm comes, so each claimed event stays in flight.
func TestBulkLeavesRoomForLiveEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), bulk: 1000, mute: true}
		stop := run(t, f)
		defer stop()
		time.Sleep(time.Minute)
		f.locked(func() { f.pending = make([]event.Event, 30) })
		time.Sleep(2 * time.Second)
		f.locked(func() {
			if f.bulk != 1000-40/laneShare || len(f.pending) > 0 || f.claims > 200 {
				t.Errorf("%d bulk events and %d live ones are left after %d polls", f.bulk, len(f.pending), f.claims)
			}
		})
	})
}

func TestBulkDoesNotStarve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakes{ready: opened(), pending: make([]event.Event, 1000), bulk: 1000, mute: true}
		stop := run(t, f)
		defer stop()
		synctest.Wait()
		if f.bulk == 1000 {
			t.Error("a backlog of live events has left no room for bulk")
		}
	})
}
