package publisher

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// denialLifetime is how long the denial of an exchange also applies to other events.
	denialLifetime = time.Second
	// maxHistory limits the entries of each map, and so its size to about 2 MB. A forgotten entry costs a delay or duplicates.
	maxHistory = 50_000
	// maxDenials is the lower limit for the denials, because each contains a text of about a kilobyte.
	maxDenials = 1000
)

// nameHash stands for the name of an event type or an exchange, which may have a kilobyte. If two names had the same hash, an event could
// only take a channel that suits it less.
type nameHash uint64

var nameSeed = maphash.MakeSeed()

func hashName(name string) nameHash { return nameHash(maphash.String(nameSeed, name)) }

// history remembers how RabbitMQ has answered, in order to choose the channel for an event. Any goroutine may call its methods.
type history struct {
	mu          sync.Mutex
	configured  string             // the configured exchange, which counts as working because connecting checks it
	working     map[nameHash]bool  // exchanges that have confirmed an event
	denied      map[string]*denial // exchanges that are missing or forbidden
	riskyTypes  map[nameHash]bool  // event types that may have closed or blocked a channel, and have had no confirm since
	silentTypes map[nameHash]turn  // those of riskyTypes that had no confirm on a spare channel either, each with its last turn
	atClose     map[uuid.UUID]bool // events that were in flight when an event closed the connection, and have had no confirm since

	latestTurn  turn
	reservation reservation
}

// denial is the outcome of the events for an exchange that RabbitMQ has denied.
type denial struct {
	outcome event.Outcome
	until   time.Time
}

// assess reports whether an event needs a spare channel. If RabbitMQ has just denied its exchange, assess returns the event's outcome.
func (h *history) assess(e *event.Event, exchange string) (isRisky bool, denied *event.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d := h.denied[exchange]; d != nil && time.Now().Before(d.until) {
		return true, &d.outcome
	}
	isWorking := exchange == h.configured || h.working[hashName(exchange)]
	return !isWorking || h.riskyTypes[hashName(e.Type)] || h.atClose[e.ID], nil
}

// isSuspect reports whether an event may close the connection, or will probably block its channel until the confirm timeout.
func (h *history) isSuspect(e *event.Event) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.atClose[e.ID] || h.silentTypes[hashName(e.Type)] != noTurn
}

func (h *history) wasInFlightAtClose(id uuid.UUID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.atClose[id]
}

// recordConfirm records that RabbitMQ has answered an event with an ack or a nack.
func (h *history) recordConfirm(e *event.Event, exchange string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.atClose, e.ID)
	delete(h.silentTypes, hashName(e.Type))
	delete(h.riskyTypes, hashName(e.Type))
	delete(h.denied, exchange)
	put(&h.working, hashName(exchange), true, maxHistory)
}

func (h *history) recordDenial(exchange string, o event.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.working, hashName(exchange))
	put(&h.denied, exchange, &denial{o, time.Now().Add(denialLifetime)}, maxDenials)
}

func (h *history) forgetWorkingExchanges() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.working)
}

func (h *history) recordRiskyType(eventType string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	put(&h.riskyTypes, hashName(eventType), true, maxHistory)
}

func (h *history) recordSilentType(eventType string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.silentTypes[hashName(eventType)] == noTurn {
		h.latestTurn++
		put(&h.silentTypes, hashName(eventType), h.latestTurn, maxHistory)
	}
}

func (h *history) recordInFlightAtClose(id uuid.UUID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	put(&h.atClose, id, true, maxHistory)
}

// put sets a key of a map. If the map is nil or has limit entries, put first replaces it with an empty one.
func put[K comparable, V any](m *map[K]V, key K, value V, limit int) {
	if *m == nil || len(*m) >= limit {
		*m = map[K]V{}
	}
	(*m)[key] = value
}
