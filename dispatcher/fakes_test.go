package dispatcher

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
)

var (
	acked    = event.Outcome{Verdict: event.Acked}
	nacked   = event.Outcome{Verdict: event.Nacked, Reason: "the queue is full"}
	returned = event.Outcome{Verdict: event.Returned, Reason: "no queue", Code: 312}
	timedOut = event.Outcome{Verdict: event.Unknown, Reason: "no confirm", TimedOut: true}
)

// answerFunc returns the outcome of an event. It may block until ctx is done.
type answerFunc = func(ctx context.Context, e *event.Event) event.Outcome

// fakeBroker acks all events, unless a test has told it otherwise.
type fakeBroker struct {
	mu     sync.Mutex
	ready  chan struct{}
	answer answerFunc
	onSend func(*event.Event) // may be set before a relay starts
	sent   []event.Event
}

func newFakeBroker() *fakeBroker {
	b := &fakeBroker{ready: make(chan struct{}), onSend: func(*event.Event) {}}
	close(b.ready)
	b.answerType("", acked)
	return b
}

func (b *fakeBroker) Ready() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ready
}

func (b *fakeBroker) Publish(_ context.Context, events []event.Event) Await {
	b.mu.Lock()
	b.sent = append(b.sent, events...)
	answer := b.answer
	b.mu.Unlock()
	for i := range events {
		b.onSend(&events[i])
	}
	return func(ctx context.Context) (outcomes []event.Outcome) {
		for i := range events {
			outcomes = append(outcomes, answer(ctx, &events[i]))
		}
		return outcomes
	}
}

// disconnect makes the broker not ready, until reconnect is called.
func (b *fakeBroker) disconnect() (reconnect func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ready := make(chan struct{})
	b.ready = ready
	return func() { close(ready) }
}

// answerWith sets the outcomes of the events that are sent from now on.
func (b *fakeBroker) answerWith(answer answerFunc) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answer = answer
}

// answerType gives the events of a type an outcome, and acks all others.
func (b *fakeBroker) answerType(eventType string, outcome event.Outcome) {
	b.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
		if e.Type == eventType {
			return outcome
		}
		return acked
	})
}

// delayType gives the events of a type no confirm until confirm is called, and acks all others.
func (b *fakeBroker) delayType(testCtx context.Context, eventType string) (confirm func()) {
	confirmed := make(chan struct{})
	b.answerWith(func(ctx context.Context, e *event.Event) event.Outcome {
		if e.Type != eventType {
			return acked
		}
		select {
		case <-confirmed:
			return acked
		case <-ctx.Done():
		case <-testCtx.Done():
		}
		return event.Outcome{Verdict: event.Unknown}
	})
	return func() { close(confirmed) }
}

// sequences returns the sequence number of each message of a type that was sent. "" means all types.
func (b *fakeBroker) sequences(eventType string) (list []int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.sent {
		if eventType == "" || b.sent[i].Type == eventType {
			list = append(list, b.sent[i].Sequence)
		}
	}
	return slices.Clip(list)
}

// listeners contains the fake listeners of the relays of an outbox.
type listeners struct {
	mu  sync.Mutex
	all []*fakeListener
}

func (ls *listeners) newListener() *fakeListener {
	l := &fakeListener{
		listeners:     ls,
		notified:      make(chan struct{}, 1),
		requested:     make(chan struct{}, 1),
		relayNotified: make(chan struct{}, 1),
		changed:       make(chan struct{}, 1),
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.all = append(ls.all, l)
	return l
}

// notify calls notify for each listener that is not down.
func (ls *listeners) notify(notify func(*fakeListener)) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.all {
		if !l.isDown.Load() {
			notify(l)
		}
	}
}

// fakeListener gets only the notifications that a test or another relay sends.
type fakeListener struct {
	listeners                                   *listeners
	notified, requested, relayNotified, changed chan struct{}
	isDown                                      atomic.Bool
}

func (l *fakeListener) Notified() <-chan struct{}          { return l.notified }
func (l *fakeListener) Requested() <-chan struct{}         { return l.requested }
func (l *fakeListener) RelayNotified() <-chan struct{}     { return l.relayNotified }
func (l *fakeListener) ConnectionChanged() <-chan struct{} { return l.changed }
func (l *fakeListener) RoundTrip() (time.Duration, bool)   { return time.Millisecond, !l.isDown.Load() }

func (l *fakeListener) NotifyOthers(context.Context) error {
	l.listeners.notify(func(other *fakeListener) {
		if other != l {
			chans.Signal(other.relayNotified)
		}
	})
	return nil
}

func (l *fakeListener) setDown(isDown bool) {
	l.isDown.Store(isDown)
	chans.Signal(l.changed)
}
