package publisher

import (
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// denialLifetime is how long the denial of an exchange also applies to other events.
	denialLifetime = time.Second

	// These limit the memory. A forgotten exchange costs another use of a spare channel, and a forgotten suspect may close the main channel.
	maxExchanges = 10_000
	maxSuspects  = 100_000
)

// risk says what RabbitMQ may close or block because of an event.
type risk uint8

const (
	noRisk risk = iota
	channelRisk
	connectionRisk
)

// history remembers how RabbitMQ has answered, in order to choose the channel for an event. Any goroutine may call its methods.
type history struct {
	configured string // the configured exchange, which counts as working because connecting checks it

	mu       sync.Mutex
	working  map[string]bool    // exchanges that have confirmed an event
	denied   map[string]denial  // exchanges that are missing or forbidden
	silent   map[string]bool    // event types that had no confirm when one timed out, and have had none since
	suspects map[uuid.UUID]risk // events that had no confirm when RabbitMQ closed their channel or connection, and have had none since
}

// denial is the outcome of the events for an exchange that RabbitMQ has denied.
type denial struct {
	outcome event.Outcome
	until   time.Time
}

func newHistory(configured string) *history {
	return &history{
		configured: configured, working: map[string]bool{}, denied: map[string]denial{}, silent: map[string]bool{}, suspects: map[uuid.UUID]risk{},
	}
}

// assess returns the risk of sending an event to an exchange, or the event's outcome if RabbitMQ has just denied the exchange.
func (h *history) assess(e *event.Event, exchange string) (risk, *event.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d, ok := h.denied[exchange]; ok && time.Now().Before(d.until) {
		return noRisk, new(d.outcome)
	}
	if (exchange == h.configured || h.working[exchange]) && !h.silent[e.Type] {
		return h.suspects[e.ID], nil
	}
	return max(h.suspects[e.ID], channelRisk), nil
}

// recordConfirm records that RabbitMQ has answered an event with an ack or a nack.
func (h *history) recordConfirm(e *event.Event, exchange string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.suspects, e.ID)
	delete(h.silent, e.Type)
	delete(h.denied, exchange)
	putLimited(h.working, exchange, true, maxExchanges)
}

// recordSuspect records that an event had no confirm when RabbitMQ closed its channel or connection with the error cause.
func (h *history) recordSuspect(id uuid.UUID, cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := connectionRisk
	if isOnlyChannelClosed(cause) {
		r = channelRisk
	}
	putLimited(h.suspects, id, r, maxSuspects)
}

// recordSilence records that an event of a type had no confirm when one timed out. Its queue may block the channel that it is sent on.
func (h *history) recordSilence(eventType string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	putLimited(h.silent, eventType, true, maxSuspects)
}

// recordDenial records that an exchange is missing or forbidden.
func (h *history) recordDenial(exchange string, o event.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.working, exchange)
	putLimited(h.denied, exchange, denial{o, time.Now().Add(denialLifetime)}, maxExchanges)
}

func (h *history) forgetWorkingExchanges() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.working)
}

// putLimited sets a key of m. If m then has more than limit keys, it deletes a random one.
func putLimited[K comparable, V any](m map[K]V, key K, value V, limit int) {
	if m[key] = value; len(m) <= limit {
		return
	}
	for other := range m {
		delete(m, other)
		return
	}
}
