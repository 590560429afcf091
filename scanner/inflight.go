package scanner

import (
	"errors"
	"sync"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
)

// inFlight contains the events that this relay has claimed and not marked yet. If the table says that the relay has claimed another
// event, a mark or the answer of a claim was lost. Any goroutine may call the methods.
type inFlight struct {
	mu       sync.Mutex
	claimIDs map[uuid.UUID]uuid.UUID // by the id of the event
	running  uuid.UUID               // the claim whose answer has not arrived yet; zero if there is none
}

func (f *inFlight) beginClaim(id uuid.UUID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running = id
}

// endClaim adds the events of the running claim. There are none if it has failed.
func (f *inFlight) endClaim(events []event.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.claimIDs == nil {
		f.claimIDs = map[uuid.UUID]uuid.UUID{}
	}
	for i := range events {
		f.claimIDs[events[i].ID] = f.running
	}
	f.running = uuid.Nil
}

// removeMarked removes the events of marks, except those that the database has refused, according to unmarked.
func (f *inFlight) removeMarked(marks []event.Mark, unmarked map[uuid.UUID]error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range marks {
		id := marks[i].ID
		if err := unmarked[id]; f.claimIDs[id] == marks[i].ClaimID && (err == nil || errors.Is(err, ErrLeaseLost)) {
			delete(f.claimIDs, id)
		}
	}
}

func (f *inFlight) contains(e ClaimedEvent) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return e.ClaimID == f.running || e.ClaimID == f.claimIDs[e.ID]
}
