package dispatcher

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// maxSkipped limits the skipped events. Beyond it no waiting events are claimed, and if that many new events are skipped, the term ends.
	maxSkipped = 10_000
	// A skipped event is tried again after half the time for which it has been skipped, but after maxRetryInterval at the latest. It is
	// logged once it has been skipped for that long.
	maxRetryInterval = 2 * time.Second
	// refusedSubject is the subject of the log lines about events that the relay can't claim or mark.
	refusedSubject = "refused"
)

// skipped contains the events that claims have found, but could not take: another session has locked them, or PostgreSQL has refused the
// whole claim, for example because a trigger raises an error for one of them. They hold their ordering keys, and are tried again by id.
type skipped struct {
	events    map[uuid.UUID]*skippedEvent
	newEvents int       // number of skipped events that are new
	nextTryAt time.Time // no skipped event is tried before this time
	atOnce    int       // number of events that are tried together; halved after each refusal, until the guilty event is alone
}

// skippedEvent is the state of one skipped event.
type skippedEvent struct {
	isNew     bool
	key       *key      // nil if it has no ordering key
	since     time.Time // when it was first skipped
	nextTryAt time.Time
	isRefused bool // whether it was refused alone; if so, it is tried alone
}

func (s *skipped) ids() []uuid.UUID { return slices.Collect(maps.Keys(s.events)) }

// skip records the events that a claim has skipped for the first time.
func (t *term) skip(candidates []scanner.Candidate) {
	for _, c := range candidates {
		if t.skipped.events[c.ID] != nil {
			continue
		}
		e := &skippedEvent{isNew: c.WaitsFor == scanner.ForRelay, since: t.now}
		t.skipped.events[c.ID] = e
		t.skipped.nextTryAt = t.now
		if e.isNew {
			t.skipped.newEvents++
		}
		if c.OrderingKey != "" {
			e.key = t.keys.acquire(c.OrderingKey)
			t.keys.passOver(e.key, c.Sequence)
		}
	}
}

// search returns a search for at most limit events whose next try is due, or nil. An event that was refused alone is tried alone, and
// only if no others are due.
func (s *skipped) search(now time.Time, limit int) scanner.Search {
	if len(s.events) == 0 || now.Before(s.nextTryAt) {
		return nil
	}
	var search, refused scanner.IDSearch
	s.nextTryAt = now.Add(maxRetryInterval)
	for id, e := range s.events {
		switch {
		case now.Before(e.nextTryAt):
		case e.isRefused:
			refused = scanner.IDSearch{id}
		case len(search) < min(limit, s.atOnce):
			search = append(search, id)
		}
		if e.nextTryAt.Before(s.nextTryAt) {
			s.nextTryAt = e.nextTryAt
		}
	}
	switch {
	case search != nil:
		return search
	case refused != nil:
		return refused
	}
	return nil
}

// pauseRetries is called after a try that has claimed nothing. Such tries get a fifth of the time, or they could leave none for new events.
func (t *term) pauseRetries() {
	t.skipped.nextTryAt = time.Now().Add(min(4*time.Since(t.now), maxRetryInterval))
}

// handleRefusal is called if PostgreSQL has refused to claim skipped events.
func (t *term) handleRefusal(ids scanner.IDSearch, err error) {
	t.pauseRetries()
	if len(ids) > 1 {
		t.skipped.atOnce = len(ids) / 2
		return
	}
	t.skipped.events[ids[0]].isRefused = true
	t.retryLater(ids[0], err)
}

// handleRetries forgets the skipped events that a claim has taken, or that are gone.
func (t *term) handleRetries(ids scanner.IDSearch, claim *scanner.Claim) {
	t.skipped.atOnce = min(2*t.skipped.atOnce, waitingClaimSize)
	if len(claim.Events) == 0 {
		t.pauseRetries()
	}
	allDidFit := !claim.MoreNew && !claim.MoreWaiting
	for _, id := range ids {
		isSkippedAgain := slices.ContainsFunc(claim.Skipped, func(c scanner.Candidate) bool { return c.ID == id })
		switch {
		case isSkippedAgain:
			t.retryLater(id, scanner.ErrUnchanged)
		case t.inFlight[id] != nil: // it was claimed
			t.forgetSkipped(id)
		case allDidFit: // it was not found, so somebody has deleted it, finished it or made it DEAD
			t.forgetSkipped(id)
		}
	}
}

// forgetSkipped undoes skip for one event.
func (t *term) forgetSkipped(id uuid.UUID) {
	e := t.skipped.events[id]
	delete(t.skipped.events, id)
	if e.isNew {
		t.skipped.newEvents--
	}
	if e.key != nil {
		t.keys.release(e.key)
	}
	t.logAccepted()
}

// retryLater plans the next try of a skipped event. err is why the last one has failed.
func (t *term) retryLater(id uuid.UUID, err error) {
	e := t.skipped.events[id]
	age := time.Since(e.since)
	e.nextTryAt = time.Now().Add(min(age/2, maxRetryInterval))
	if age >= maxRetryInterval {
		t.logRefused(id, "claiming", err)
	}
}

// logRefused logs an event whose row the relay can't change.
func (t *term) logRefused(id uuid.UUID, operation string, err error) {
	t.eventLog.CountFailure(slog.LevelWarn, "the database refuses an event: it is retried until the cause is fixed, and delays only its ordering key",
		throttle.Cause{Detail: operation, Subject: refusedSubject}, "error", err, "event_id", id, "while", operation)
}

// logAccepted is called when the relay has changed a row that it could not change before, or when that row is gone.
func (t *term) logAccepted() {
	t.eventLog.Resolve(refusedSubject, "the database no longer refuses events")
}
