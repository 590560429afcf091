package publisher

import "time"

// A silent type keeps the suspects' channel for a whole confirm timeout. The other suspects do not wait in the Publisher meanwhile. They
// are handed back, and come again every few seconds. If the first to ask got the channel, one type could win after each timeout, and a type
// whose queue works again would never find that out. So a suspect that finds the channel taken reserves the next turn, unless a type whose
// last turn is longer ago has done so. Each timeout therefore serves the type that has waited longest.

// reservationLifetime is how long the suspects' channel is kept for a type that has asked for it. It is longer than the time until an event
// that was handed back comes again, and short because the event may never come again.
const reservationLifetime = 5 * time.Second

// turn numbers the uses of the suspects' channel by silent types. A type gets its first number when it becomes silent.
type turn int64

// noTurn stands for the last turn of a type that is not silent. It is the lowest, so such types go first: they keep the channel only briefly.
const noTurn turn = 0

// reservation keeps the suspects' channel for one type.
type reservation struct {
	lastTurn turn      // the last turn of that type
	until    time.Time // in the past if there is no reservation
}

// excludes reports whether a type with the given last turn has to leave the channel to another.
func (r reservation) excludes(lastTurn turn) bool {
	return lastTurn > r.lastTurn && time.Now().Before(r.until)
}

// mustGiveWay reports whether the suspects' channel is reserved for a type that has waited longer than eventType.
func (h *history) mustGiveWay(eventType string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reservation.excludes(h.silentTypes[hashName(eventType)])
}

// reserveTurn records that a type has found the suspects' channel taken.
func (h *history) reserveTurn(eventType string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	lastTurn := h.silentTypes[hashName(eventType)]
	if !h.reservation.excludes(lastTurn) {
		h.reservation = reservation{lastTurn: lastTurn, until: time.Now().Add(reservationLifetime)}
	}
}

// beginTurn records that a type has got a spare channel. If the type is silent, it now comes after all others.
func (h *history) beginTurn(eventType string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	lastTurn := h.silentTypes[hashName(eventType)]
	if lastTurn == noTurn {
		return
	}
	if h.reservation.lastTurn == lastTurn {
		h.reservation = reservation{}
	}
	h.latestTurn++
	h.silentTypes[hashName(eventType)] = h.latestTurn
}
