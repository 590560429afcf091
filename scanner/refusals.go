package scanner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/event"
)

const (
	// maxRefused is the maximum number of refused events that the relay remembers for each operation, such as claiming.
	maxRefused = 10_000
	// maxConsecutiveRefusals is the number of events that the database must refuse in a row before the relay assumes that it refuses every
	// event, for example because of a mistake in its set-up.
	maxConsecutiveRefusals = 10
	// maxListed is the maximum number of refused events that a relay's report describes.
	maxListed = 100
	// maxRetried is the maximum number of refused events that are retried together.
	maxRetried = 100
	// minRetryInterval is the time until the first retry of a refused event. The interval doubles with each retry, up to maxRetryInterval.
	minRetryInterval, maxRetryInterval = time.Second, time.Minute
)

// operation is what the relay tried to do with an event when the database refused it.
type operation int

const (
	claiming operation = iota
	marking
	takingOver
)

// operationNames contains the values of event.Refusal.Operation.
var operationNames = [...]string{claiming: "claiming", marking: "marking", takingOver: "taking over from a dead relay"}

// refusedEvents contains the events whose rows the database refuses to change (see event.Refusal). Bisect finds them. Statements leave them
// out, so that they do not delay other events, and they are retried with back-off. Any goroutine may call the methods.
type refusedEvents struct {
	mu          sync.Mutex
	events      map[uuid.UUID]*refusedEvent
	byOperation [len(operationNames)]struct {
		count       int
		consecutive int // number of events that were refused since the last one was accepted
		lastError   error
	}
}

// refusedEvent is one event that the database refused to read or change, with the error and the time of the next try.
type refusedEvent struct {
	operation operation
	id        uuid.UUID
	sequence  int64      // sequence number if the event was refused in a claim of new events; 0 for other operations
	mark      event.Mark // the outcome that Mark could not write; empty for other operations

	lastError      *pgconn.PgError // error of the last try; if it is not from PostgreSQL, only Message is set
	firstRefusedAt time.Time
	tries          int
	mayBeTemporary bool // whether the next try may succeed, because the last error was a lock
	nextTryAt      time.Time
	logged         bool // whether the log already contains the refusal
}

// add stores an event that the database refused to read or to change, with the error err, and schedules the next try to do so. It returns
// false if there is no room for more events.
func (r *refusedEvents) add(e refusedEvent, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	entry := r.events[e.id]
	if entry != nil && (entry.operation != e.operation || entry.mark.ClaimID != e.mark.ClaimID) {
		r.delete(entry) // the event has changed since
		entry = nil
	}
	if entry == nil {
		total := &r.byOperation[e.operation]
		total.consecutive++
		total.lastError = err
		if total.count >= maxRefused {
			return false
		}
		total.count++
		if r.events == nil {
			r.events = map[uuid.UUID]*refusedEvent{}
		}
		entry = &e
		entry.firstRefusedAt = now
		r.events[e.id] = entry
	}
	entry.lastError = &pgconn.PgError{Message: err.Error()}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		entry.lastError = pg
	}
	entry.mayBeTemporary = isLockTimeout(err)
	entry.nextTryAt = now.Add(min(minRetryInterval<<min(entry.tries, 10), maxRetryInterval))
	entry.tries++
	return true
}

// remove removes events that the database has accepted, or that no longer exist. Events that were refused with the same error code are
// retried at once, because their cause is probably gone, too.
func (r *refusedEvents) remove(ids ...uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	codes := map[string]bool{}
	for _, id := range ids {
		if e := r.events[id]; e != nil {
			codes[e.lastError.Code] = true
			r.delete(e)
		}
	}
	if len(codes) == 0 {
		return
	}
	for _, e := range r.events {
		if codes[e.lastError.Code] {
			e.nextTryAt = time.Time{}
		}
	}
}

// delete removes one event. The caller holds r.mu.
func (r *refusedEvents) delete(e *refusedEvent) {
	delete(r.events, e.id)
	r.byOperation[e.operation].count--
}

// recordAccepted records that the database has accepted an event, which shows that it does not refuse every event.
func (r *refusedEvents) recordAccepted(op operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byOperation[op].consecutive = 0
}

// dueForRetry returns up to maxRetried refused events whose next try is due.
func (r *refusedEvents) dueForRetry(op operation) (due []refusedEvent) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.events {
		if e.operation == op && len(due) < maxRetried && !now.Before(e.nextTryAt) {
			due = append(due, *e)
		}
	}
	return due
}

// ids returns the ids of the refused events for which match returns true. The result is never nil, because pgx would send nil as NULL.
func (r *refusedEvents) ids(match func(*refusedEvent) bool) uuids {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := uuids{}
	for id, e := range r.events {
		if match(e) {
			ids = append(ids, pgUUID(id))
		}
	}
	return ids
}

func (r *refusedEvents) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.events)
}

// allRefusedError returns an error if the database refuses every event, so that the events are probably not the cause. Otherwise it returns
// nil.
func (r *refusedEvents) allRefusedError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for op, total := range r.byOperation {
		if total.consecutive >= maxConsecutiveRefusals && total.count > 0 {
			return fmt.Errorf("%s: the database refuses every event: %w", operationNames[op], total.lastError)
		}
	}
	return nil
}

// describe returns the refused events for which match returns true, except those whose next try will probably succeed.
func (r *refusedEvents) describe(match func(*refusedEvent) bool) (list []event.Refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.events {
		if e.isLasting() && match(e) {
			list = append(list, event.Refusal{
				ID: e.id, Operation: operationNames[e.operation], Error: e.lastError.Message, Code: e.lastError.Code,
				AgeSeconds: time.Since(e.firstRefusedAt).Seconds(),
			})
		}
	}
	return list
}

// isLasting reports whether the next try will probably fail, too. If so, the event belongs in the log and in the relay's report.
func (e *refusedEvent) isLasting() bool { return !e.mayBeTemporary || e.tries > 1 }

// claimedEvents returns the events whose marks were refused, so that RenewLeases can renew them.
func (r *refusedEvents) claimedEvents() (events []ClaimedEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, e := range r.events {
		if e.operation == marking {
			events = append(events, ClaimedEvent{ID: id, ClaimID: e.mark.ClaimID})
		}
	}
	return events
}

// CountRefused returns the number of refused events (see event.Refusal). allRefusedErr is not nil if the database refuses every event now.
func (s *Scanner) CountRefused() (count int, allRefusedErr error) {
	return s.refused.count(), s.refused.allRefusedError()
}

// NewlyRefused returns the events that the database has begun to refuse since the last call of NewlyRefused (see event.Refusal).
func (s *Scanner) NewlyRefused() (list []event.Refusal) {
	isNew := func(e *refusedEvent) (isNew bool) {
		isNew, e.logged = !e.logged, true
		return isNew
	}
	return s.refused.describe(isNew)
}

// oldestRefused returns up to maxListed refused events, beginning with the one that has been refused for the longest time.
func (s *Scanner) oldestRefused() []event.Refusal {
	list := append([]event.Refusal{}, s.refused.describe(func(*refusedEvent) bool { return true })...)
	slices.SortFunc(list, func(a, b event.Refusal) int { return cmp.Compare(b.AgeSeconds, a.AgeSeconds) })
	return list[:min(len(list), maxListed)]
}

// SaveReport saves the report in the database. It replaces the last report of this relay.
func (s *Scanner) SaveReport(ctx context.Context, report event.Report) error {
	report.Refusals = s.oldestRefused()
	report.RefusedCount, _ = s.CountRefused()
	text, err := json.Marshal(report)
	if err == nil {
		_, err = exec(ctx, s.query, s.statements.SaveReport, namedArgs{"relay": s.opts.Instance, "report": text})
	}
	if err != nil {
		return fmt.Errorf("writing a report: %w", err)
	}
	return nil
}
