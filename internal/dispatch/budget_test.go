package dispatch

import "testing"

// One outbox after another starts, fills its window and gets stuck. Together they keep the limit, and the last still has room.
func TestStuckOutboxesCannotUseUpTheBudget(t *testing.T) {
	const total, outboxes = 64 << 20, 200
	budget := NewBudget(total)
	budget.AddOutboxes(outboxes)
	windows := make([]*window, outboxes)
	for i := range windows {
		windows[i] = newWindow(2000, total)
	}
	last := windows[outboxes-1]
	var inFlight int64
	for _, w := range windows {
		defer w.join(budget)()
		w.grow()
		w.bytes = w.maxBytes
		inFlight += w.bytes
		w.shrink()
		w.shrink()
	}
	if inFlight > total+outboxes || last.maxEvents < 80 {
		t.Errorf("%d bytes are in flight, and the last outbox has room for %d events", inFlight, last.maxEvents)
	}
	for _, w := range windows {
		w.bytes = 0
		w.shrink()
	}
	if last.grow(); last.maxEvents != 2000 {
		t.Errorf("the only outbox with a backlog has room for %d events", last.maxEvents)
	}
}
