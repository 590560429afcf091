package dispatch

import "sync"

// minEventBytes is the memory that a Budget counts for a small event in flight.
const minEventBytes = 2 << 10

// Budget limits the bytes that the outboxes of a process have in flight together. One half is divided equally, so that no outbox ever waits
// for another. The other half is lent to those with a backlog. An outbox can exceed its part by one event. Any goroutine may use a Budget.
type Budget struct {
	half int64

	mu       sync.Mutex
	outboxes int64
	loans    map[*window]int64
	lent     int64 // sum of the loans
}

// NewBudget returns a Budget of the given number of bytes.
func NewBudget(bytes int64) *Budget { return &Budget{half: bytes / 2, loans: map[*window]int64{}} }

// allot returns the new limit of a window that has usedBytes in flight. Bytes above this limit stay lent until a later call.
func (b *Budget) allot(w *window, usedBytes int64, hasBacklog bool) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lent -= b.loans[w]
	delete(b.loans, w)
	own, extra := b.half/b.outboxes, int64(0)
	if hasBacklog {
		extra = max(min(b.half/int64(len(b.loans)+2), b.half-b.lent), 1) // leaves a part for the next outbox
	}
	if loan := max(extra, usedBytes-own); loan > 0 {
		b.loans[w] = loan
		b.lent += loan
	}
	return own + extra
}

// AddOutboxes changes the number of outboxes by n, which may be negative. An outbox must be counted while it runs. Count it as soon as it is
// known, because otherwise those that start earlier use its part.
func (b *Budget) AddOutboxes(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outboxes += n
}

// share connects a window with a Budget.
type share struct {
	budget     *Budget
	maxEvents  int  // the window's limit without a Budget
	hasBacklog bool // whether grow was called since the last call of shrink
}

// join lets budget set the limits of the window, until leave is called.
func (w *window) join(budget *Budget) (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.share = &share{budget: budget, maxEvents: w.maxEvents}
	w.resize()
	return func() { budget.allot(w, 0, false) }
}

// grow borrows from the Budget, if there is one. Call it whenever the limits are reached.
func (w *window) grow() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.share != nil {
		w.share.hasBacklog = true
		w.resize()
	}
}

// shrink returns the unused part of the loan, unless grow was called since the last call.
func (w *window) shrink() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.share != nil {
		w.resize()
		w.share.hasBacklog = false
	}
}

// resize gets new limits from the Budget. The caller holds w.mu.
func (w *window) resize() {
	w.maxBytes = w.share.budget.allot(w, max(w.bytes, int64(w.events)*minEventBytes), w.share.hasBacklog)
	w.maxEvents = max(min(int(w.maxBytes/minEventBytes), w.share.maxEvents), 1)
	signal(w.removed)
}
