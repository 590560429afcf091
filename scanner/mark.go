package scanner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox-relay/outbox-relay/event"
)

// ErrLeaseLost means that an event was not changed, because it was taken over and no longer belongs to the claim.
var ErrLeaseLost = errors.New("lease lost")

// Mark writes the outcomes of publishing to the table. The events may be from several claims. unmarked contains an error for each event
// that was not changed: ErrLeaseLost, or the reason why the database refuses to change its row. MarkRefused retries the events that the
// database refuses to change. If Mark returns an error, the caller may repeat the call.
func (s *Scanner) Mark(ctx context.Context, marks []event.Mark) (unmarked map[uuid.UUID]error, err error) {
	call := markCall{scanner: s, unmarked: map[uuid.UUID]error{}}
	published, others := s.splitPublished(marks)
	// Begin with the published events, so that they do not have to wait if the database refuses to change one of the others.
	if err = call.bisect(ctx, published, call.markPublished); err == nil {
		err = call.markOthers(ctx, others)
	}
	if err == nil {
		err = call.keepForRetry(marks)
	}
	if err != nil {
		return nil, fmt.Errorf("marking %d events: %w", len(marks), err)
	}
	s.inFlight.removeMarked(marks, call.unmarked)
	return call.unmarked, nil
}

// splitPublished separates the published events from the others, because markPublished is quicker than markAny, but can only mark
// events as PUBLISHED. If a published event has an error to store, it belongs to the others. If the retention is 0, published events are
// deleted, so their errors need not be stored.
func (s *Scanner) splitPublished(marks []event.Mark) (published, others []event.Mark) {
	needsMarkAny := func(mark event.Mark) bool {
		return mark.Status != event.Published || mark.Error != "" && s.opts.Retention > 0
	}
	if !slices.ContainsFunc(marks, needsMarkAny) {
		return marks, nil
	}
	for _, mark := range marks {
		if needsMarkAny(mark) {
			others = append(others, mark)
		} else {
			published = append(published, mark)
		}
	}
	return published, others
}

// markCall is the state of one call of Mark.
type markCall struct {
	scanner  *Scanner
	unmarked map[uuid.UUID]error // why an event was not changed, by the id of the event: ErrLeaseLost, or the error of the database
}

// markFunc writes the outcomes of events to the table with one statement.
type markFunc = func(context.Context, []event.Mark) error

// bisect calls mark to write the outcomes of events, and records the events that the database refuses to change. If mark fails because
// another session has locked the rows of some events, bisect records these, too, and calls mark again for the others, so that they do not
// wait for the lock.
func (c *markCall) bisect(ctx context.Context, marks []event.Mark, mark markFunc) error {
	if len(marks) == 0 {
		return nil
	}
	return Bisect(ctx, marks, func(ctx context.Context, marks []event.Mark) error {
		marks = c.withoutRefused(marks)
		err := mark(ctx, marks)
		if !isLockTimeout(err) {
			return err
		}
		locked, lockedErr := queryAll(ctx, c.scanner.query, rowToID, c.scanner.statements.FindLocked, namedArgs{"event_ids": claimedArgs(marks)["event_ids"]})
		if lockedErr != nil {
			return lockedErr
		}
		for _, id := range locked {
			c.unmarked[id] = err
		}
		return mark(ctx, c.withoutRefused(marks))
	}, func(mark event.Mark, err error) { c.unmarked[mark.ID] = err })
}

// withoutRefused returns the marks without the events that the database refuses to change. It keeps events with ErrLeaseLost, because
// the relay may have claimed the same event again, and the outcome of the new claim may be among the marks, too.
func (c *markCall) withoutRefused(marks []event.Mark) []event.Mark {
	if len(c.unmarked) == 0 {
		return marks
	}
	return slices.DeleteFunc(slices.Clone(marks), func(mark event.Mark) bool {
		err := c.unmarked[mark.ID]
		return err != nil && !errors.Is(err, ErrLeaseLost)
	})
}

// markOthers writes the outcomes of events that can't simply be marked as PUBLISHED. This needs more database functions and privileges.
// If one of these is missing, markOthers records the events as refused instead of returning an error, so that the relay can continue to
// mark published events.
func (c *markCall) markOthers(ctx context.Context, marks []event.Mark) error {
	err := c.bisect(ctx, marks, c.markAny)
	if !isSetupError(err) {
		return err
	}
	for i := range marks {
		c.unmarked[marks[i].ID] = err
	}
	return nil
}

// keepForRetry stores the events whose outcome the database refused to write, so that MarkRefused can try again. If there is no room for
// more, and the database has recently refused every event, keepForRetry returns an error, so that the relay stops publishing.
func (c *markCall) keepForRetry(marks []event.Mark) error {
	refusals, refusedCount, hasRoom := &c.scanner.refused, 0, true
	for i := range marks {
		if err := c.unmarked[marks[i].ID]; err != nil && !errors.Is(err, ErrLeaseLost) {
			refusedCount++
			hasRoom = refusals.add(refusedEvent{operation: marking, id: marks[i].ID, mark: marks[i]}, err) && hasRoom
		}
	}
	if refusedCount < len(marks) {
		refusals.recordAccepted(marking)
	}
	if hasRoom {
		return nil
	}
	return refusals.allRefusedError()
}

// markPublished marks events as PUBLISHED, or deletes them if the retention is 0.
func (c *markCall) markPublished(ctx context.Context, marks []event.Mark) error {
	statement, args := c.scanner.statements.MarkPublished, publishedArgs(marks)
	if c.scanner.opts.Retention == 0 {
		if _, err := exec(ctx, c.scanner.queryOnce, c.scanner.statements.MarkBeforeDelete, args); err != nil {
			return err
		}
		statement, args = c.scanner.statements.DeletePublished, claimedArgs(marks)
	}
	changed, err := exec(ctx, c.scanner.queryOnce, statement, args)
	if err != nil || int(changed) == len(marks) {
		return err
	}
	return c.explainUnmarked(ctx, marks)
}

// markAny writes the outcomes of events, whatever they are.
func (c *markCall) markAny(ctx context.Context, marks []event.Mark) error {
	ids, err := queryAll(ctx, c.scanner.queryOnce, rowToID, c.scanner.statements.Mark, c.scanner.markArgs(marks))
	if err != nil || len(ids) == len(marks) {
		return err
	}
	unchanged := slices.DeleteFunc(slices.Clone(marks), func(mark event.Mark) bool { return slices.Contains(ids, mark.ID) })
	for i := range unchanged {
		c.unmarked[unchanged[i].ID] = ErrLeaseLost
	}
	return c.explainUnmarked(ctx, unchanged)
}

// explainUnmarked finds out which of the events did not change, and records the reason for each.
func (c *markCall) explainUnmarked(ctx context.Context, marks []event.Mark) error {
	unmarked, err := queryAll(ctx, c.scanner.query, pgx.RowToStructByName[struct {
		ID             uuid.UUID
		BelongsToClaim bool
	}], c.scanner.statements.FindUnmarked, claimedArgs(marks))
	for _, e := range unmarked {
		c.unmarked[e.ID] = ErrLeaseLost
		if e.BelongsToClaim {
			c.unmarked[e.ID] = errUnchanged
		}
	}
	return err
}

// MarkRefused retries the events whose rows the database refused to change when Mark was called. It returns the number of events that
// became PUBLISHED.
func (s *Scanner) MarkRefused(ctx context.Context) (published int, err error) {
	for {
		due := s.refused.dueForRetry(marking)
		if len(due) == 0 {
			return published, nil
		}
		marks := make([]event.Mark, len(due))
		for i := range due {
			marks[i] = due[i].mark
		}
		unmarked, err := s.Mark(ctx, marks)
		if err != nil {
			return published, err
		}
		var accepted []uuid.UUID
		for _, mark := range marks {
			if err := unmarked[mark.ID]; err != nil && !errors.Is(err, ErrLeaseLost) {
				continue
			}
			accepted = append(accepted, mark.ID)
			if unmarked[mark.ID] == nil && mark.Status == event.Published {
				published++
			}
		}
		if len(accepted) == 0 {
			return published, nil
		}
		s.refused.remove(accepted...)
	}
}

// RetryWaiting makes the events that filter selects due now, and returns their number. Call it when the publisher asks for events that
// wait for a destination.
func (s *Scanner) RetryWaiting(ctx context.Context, filter event.WaitingFilter) (int, error) {
	count, err := exec(ctx, s.query, s.statements.RetryWaiting, namedArgs{"destination": filter.Destination, "max_events": filter.Limit})
	if err != nil {
		return 0, fmt.Errorf("making waiting events due: %w", err)
	}
	return int(count), nil
}

// claimedArgs returns the SQL arguments that identify claimed events: the ids of the events, and the ids of their claims.
func claimedArgs(marks []event.Mark) namedArgs {
	ids, claimIDs := make(uuids, len(marks)), make(uuids, len(marks))
	for i := range marks {
		ids[i], claimIDs[i] = pgUUID(marks[i].ID), pgUUID(marks[i].ClaimID)
	}
	return namedArgs{"event_ids": ids, "claim_ids": claimIDs}
}

// publishedArgs returns the arguments of mark_published.sql.
func publishedArgs(marks []event.Mark) namedArgs {
	sinceClaims, reasons := make(pgtype.FlatArray[float64], len(marks)), make(pgtype.FlatArray[string], len(marks))
	for i := range marks {
		sinceClaims[i], reasons[i] = time.Since(marks[i].ClaimedAt).Seconds(), marks[i].PollReason
	}
	args := claimedArgs(marks)
	args["since_claims"], args["wakes"] = sinceClaims, reasons
	return args
}

// markArgs returns the arguments of mark.sql.
func (s *Scanner) markArgs(marks []event.Mark) namedArgs {
	n := len(marks)
	statuses, destinations, delays := make([]string, n), make([]string, n), make([]float64, n)
	uncountedAttempts, errs := make([]int32, n), make([]*string, n)
	outcomes, codes := make([]*string, n), make([]*int32, n) // saved only for failed attempts
	for i := range marks {
		mark := &marks[i]
		statuses[i], destinations[i], delays[i] = string(mark.Status), mark.Destination, mark.Delay.Seconds()
		if mark.IgnoreAttempt {
			uncountedAttempts[i] = 1
		}
		if mark.Error != "" {
			text := s.fitEncoding(mark.Error)
			errs[i] = &text
		}
		if mark.Status == event.Published {
			continue
		}
		outcome := mark.Verdict.String()
		outcomes[i] = &outcome
		if mark.Code != 0 {
			code := int32(mark.Code)
			codes[i] = &code
		}
	}
	args := namedArgs{
		"statuses": statuses, "destinations": destinations, "delays": delays, "uncounted": uncountedAttempts, "errors": errs,
		"outcomes": outcomes, "codes": codes, "relay": s.opts.Instance,
	}
	maps.Copy(args, publishedArgs(marks))
	return args
}
