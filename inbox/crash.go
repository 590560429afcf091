package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// An event can kill the process, for example if Handle overflows the stack or runs out of memory. The consumer finds it in three steps:
//
//  1. After the first crash RabbitMQ marks all prefetched messages as redelivered. Attempts for such messages are recorded in the table
//     inbox_attempts while they run. Other messages do not pay for this.
//  2. After the second crash the table contains the events that were being handled. Each of them is now handled alone.
//  3. An event during which the process dies twice more is given up.

// maxCrashes is the number of recorded crashes after which an event is given up. The event was handled alone in all but the first.
const maxCrashes = 3

// attemptsMu is locked by an attempt that has to run alone, and read-locked by all others. It is global because a crash ends all consumers
// of the process, so an event of another consumer could be blamed.
var attemptsMu sync.RWMutex

var (
	errProcessDied     = errors.New("the process died")
	errMustRunAlone    = errors.New("the event may have killed a process")
	errRestorePrefetch = errors.New("the session has to be restarted with the full prefetch")
)

// attemptCountingCrashes is like attempt, but runs the attempt alone if the event may have killed a process. After maxCrashes it makes no
// attempt, and returns an error that wraps errProcessDied.
func (c *Consumer) attemptCountingCrashes(sessionCtx context.Context, m *Message, isRetry bool) (Outcome, error) {
	attemptsMu.RLock()
	outcome, err := c.attemptLocked(sessionCtx, m, isRetry, false)
	attemptsMu.RUnlock()
	if !errors.Is(err, errMustRunAlone) {
		return outcome, err
	}
	c.opts.Logger.Warn("a process has died while it handled this event, so the event is now handled alone", "event_id", m.EventID)
	attemptsMu.Lock()
	defer attemptsMu.Unlock()
	return c.attemptLocked(sessionCtx, m, isRetry, true)
}

// attemptLocked makes an attempt, which it records in inbox_attempts if m was redelivered. The caller holds attemptsMu, exclusively if
// isAlone is true.
func (c *Consumer) attemptLocked(sessionCtx context.Context, m *Message, isRetry, isAlone bool) (Outcome, error) {
	if sessionCtx.Err() != nil {
		return 0, fmt.Errorf("%w: the session has ended", errOutage)
	}
	if err := c.recordOrdered(sessionCtx, m); err != nil {
		return 0, err
	}
	if !m.Redelivered {
		// With one of these headers, an operator has sent the event again, or has moved its dead letter back.
		mayBeGivenUp := m.Headers["x-outbox-redelivery"] != nil || m.Headers["x-inbox-error"] != nil
		return c.attempt(sessionCtx, m, isRetry || mayBeGivenUp)
	}
	if err := c.beginAttempt(sessionCtx, m, isAlone); err != nil {
		return 0, err
	}
	outcome, err := c.attempt(sessionCtx, m, true)
	if err != nil { // a successful attempt deletes its row itself
		ctx, cancel := c.withTimeout(sessionCtx)
		defer cancel()
		// The error can be ignored, because the next attempt deletes the row. At worst another process takes the row for a sign of a
		// crash, and handles no other event at the same time as this one.
		_ = c.call(ctx, nil, "end_attempt($1, $2)", c.opts.Name, m.EventID)
	}
	return outcome, err
}

// beginAttempt records in inbox_attempts that an attempt begins. If the attempt must not begin, beginAttempt returns errMustRunAlone, or an
// error that wraps errProcessDied or errOutage.
func (c *Consumer) beginAttempt(sessionCtx context.Context, m *Message, isAlone bool) error {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return fmt.Errorf("%w: beginning a transaction: %w", errOutage, err)
	}
	defer rollback(ctx, tx)
	// The commit does not wait for the disk, because the row only has to survive this process.
	const call = "begin_attempt($1, $2, $3), set_config('synchronous_commit', 'off', true), " +
		"set_config('idle_in_transaction_session_timeout', $4, true)"
	var crashes int
	err = tx.QueryRow(ctx, c.opts.Schema.callStatement(call), c.opts.Name, m.EventID, c.processID, c.idleTimeoutSetting()).
		Scan(&crashes, nil, nil)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", errOutage, c.opts.Schema.explainError(err))
	case crashes >= maxCrashes:
		return fmt.Errorf("%w %d times in a row while it handled the event", errProcessDied, crashes)
	case crashes > 0 && !isAlone:
		return errMustRunAlone
	}
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("%w: committing: %w", errOutage, err)
	}
	return nil
}

// recordOrdered adds the consumer to inbox_ordered if m is its first event with an ordering key. An error wraps errOutage.
func (c *Consumer) recordOrdered(sessionCtx context.Context, m *Message) error {
	if m.OrderingKey == "" || c.isOrdered.Load() {
		return nil
	}
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	if err := c.call(ctx, nil, "record_ordered($1)", c.opts.Name); err != nil {
		return fmt.Errorf("%w: %w", errOutage, err)
	}
	c.isOrdered.Store(true)
	return nil
}

// initialPrefetch returns Options.Prefetch, or less if a process has crashed. A quorum queue counts each crash for all prefetched messages,
// so with the full prefetch a few events that kill the process would push the good ones over the queue's delivery limit.
//
// Consumers in inbox_ordered always get the full prefetch. A quorum queue puts a message that comes back behind those that came back
// earlier. So it keeps the order only if each session takes all of them.
func (c *Consumer) initialPrefetch(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	var prefetch *int
	err := c.call(ctx, &prefetch, "prefetch_after_crash($1)", c.opts.Name)
	if err != nil || prefetch == nil || *prefetch >= c.opts.Prefetch { // the first attempt reports an outage
		return c.opts.Prefetch
	}
	c.opts.Logger.Info("a process may have crashed, so the prefetch is reduced for the redelivered messages", "prefetch", *prefetch)
	return *prefetch
}

// restorePrefetch reports whether the session has a reduced prefetch. If so, it ends the session, because the prefetch of a subscription
// can't be changed.
func (s *session) restorePrefetch() bool {
	isReduced := s.prefetch < s.opts.Prefetch
	if isReduced {
		s.end(errRestorePrefetch)
	}
	return isReduced
}
