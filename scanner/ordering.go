package scanner

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// The bookmark of an ordering key is moved after every eventsPerBookmark of its events, on average. So most keys never get one.
	eventsPerBookmark = 64
	// It is also moved if a search for the key's next events took longer than slowSearch, as after a discard of very many events.
	slowSearch = 20 * time.Millisecond
)

// Release makes held events due if they no longer have to wait. A held event is one that a claim did not take, because an earlier event
// with the same ordering key was neither PUBLISHED nor DISCARDED. Release returns the number of events that are due now.
//
// Call it with an ordering key after an event with this key was finished, and also after a claim that returned the key in Claim.HeldKeys.
// Both calls are necessary, because the claim and the relay that finishes the earlier event may run at the same time, and not see each
// other's changes.
func (s *Scanner) Release(ctx context.Context, orderingKeys []string) (released int, err error) {
	// If the database refuses to change an event, or another session has locked it, Sweep finds its key later.
	ignore := func(string, error) {}
	began := time.Now()
	err = Bisect(ctx, orderingKeys, func(ctx context.Context, keys []string) error {
		counts, err := queryAll(ctx, s.queryOnce, pgx.RowTo[int], s.statements.Release,
			namedArgs{"ordering_keys": keys, "skip_dead": s.opts.ContinueAfterDead})
		if err == nil {
			released += counts[0]
		}
		return err
	}, ignore)
	if time.Since(began) > time.Duration(len(orderingKeys))*slowSearch {
		s.addBusyKeys(orderingKeys...)
	}
	if err != nil {
		return released, fmt.Errorf("releasing the next events of %d ordering keys: %w", len(orderingKeys), err)
	}
	return released, nil
}

// sampleBusyKeys picks the ordering keys of a few claimed events for MoveBookmarks.
func (s *Scanner) sampleBusyKeys(events []event.Event) {
	for i := range events {
		if events[i].OrderingKey != "" && rand.IntN(eventsPerBookmark) == 0 {
			s.addBusyKeys(events[i].OrderingKey)
		}
	}
}

// MoveBookmarks saves for busy ordering keys where their unfinished events begin, so that claims and releases do not read the index entries
// of finished ones. Call it after Release. Usually it has nothing to do, and runs no statement. An error only makes later searches slower.
func (s *Scanner) MoveBookmarks(ctx context.Context) error {
	var keys []string
	for range len(s.busyKeys) {
		if key := <-s.busyKeys; !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 || !s.isFrontierValid() { // the frontier may be that of another server
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	f := s.sharedFrontier.Load()
	args := f.withOpenTransactions(namedArgs{"ordering_keys": keys, "next_sequence": f.assignedBeforeSnapshot + 1, "polled_at": f.polledAt})
	if _, err := exec(ctx, s.queryOnce, s.statements.MoveBookmarks, args); err != nil {
		return fmt.Errorf("moving the bookmarks of %d ordering keys: %w", len(keys), err)
	}
	return nil
}

// addBusyKeys passes ordering keys to the next call of MoveBookmarks, as far as there is room.
func (s *Scanner) addBusyKeys(keys ...string) {
	for _, key := range keys {
		select {
		case s.busyKeys <- key:
		default:
		}
	}
}
