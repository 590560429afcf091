package inbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

// maxUnclearFailures is the number of failures with errUnclearCause that do not count as failed attempts of an event. Each further one counts.
const maxUnclearFailures = 2

// idleMargin is how much longer than Options.Timeout a transaction may wait for its next statement.
const idleMargin = 5 * time.Second

// process tries to handle a message until it succeeds or gives up, and then acknowledges the message. When sessionCtx is done, because the
// connection to RabbitMQ is lost or the consumer stops, process makes no more attempts. RabbitMQ then delivers the message again.
func (c *Consumer) process(sessionCtx context.Context, url string, d *amqp.Delivery) {
	m, err := c.opts.parseMessage(d)
	if err != nil {
		c.giveUp(sessionCtx, url, m, err, 0)
		return
	}
	unclearFailures, recoveryWaits := 0, 0
	for mayHaveFailed := m.Redelivered; sessionCtx.Err() == nil; mayHaveFailed = true {
		outcome, failure := c.attempt(sessionCtx, m, mayHaveFailed)
		if failure == nil {
			if c.loggedHandlingOutage.Swap(false) {
				c.opts.Logger.Info("events are handled again")
			}
			c.acknowledge(m, outcome)
			return
		}
		if errors.Is(failure, errUnclearCause) {
			unclearFailures++
		}
		attempts, err := c.recordFailure(sessionCtx, m, failure, unclearFailures)
		if err != nil {
			c.waitForRecovery(sessionCtx, m, err, recoveryWaits)
			recoveryWaits++
			continue
		}
		recoveryWaits = 0
		c.observe(m, Failed)
		if attempts >= c.opts.MaxAttempts || errors.Is(failure, ErrPoison) {
			c.giveUp(sessionCtx, url, m, failure, attempts)
			return
		}
		wait := backoffDelay(c.opts.BackoffBase, c.opts.BackoffMax, attempts-1)
		c.opts.Logger.Warn("handling an event failed, will retry", "event_id", m.EventID, "event_type", m.Type,
			"aggregate_id", m.AggregateID, "attempt", attempts, "wait", wait, "error", failure)
		sleep(sessionCtx, wait)
	}
}

// waitForRecovery waits before the next attempt to handle m while the database or another service is down. err is the error of the last
// attempt. earlierWaits is the number of waits since the outage began. The more there were, the longer is the next wait.
func (c *Consumer) waitForRecovery(sessionCtx context.Context, m *Message, err error, earlierWaits int) {
	if c.handlingOutage.Allow() {
		c.loggedHandlingOutage.Store(true)
		c.opts.Logger.Warn("events wait for the end of an outage; no failed attempt is counted", "event_id", m.EventID, "error", err)
	}
	sleep(sessionCtx, backoffDelay(minRetryDelay, maxRetryDelay, earlierWaits))
}

// acknowledge acknowledges the message. It ignores errors, because an error means that the connection is lost. RabbitMQ then delivers the
// message again, and the consumer finds the event in the inbox.
func (c *Consumer) acknowledge(m *Message, outcome Outcome) {
	c.observe(m, outcome)
	_ = m.original.Ack(false)
}

func (c *Consumer) observe(m *Message, outcome Outcome) {
	if c.opts.Observe != nil {
		c.opts.Observe(m, outcome)
	}
}

// attempt handles the message in one transaction. It is interrupted after Options.Timeout, but not when sessionCtx is done. If an earlier
// attempt may have failed (mayHaveFailed), attempt also sets the number of the event's failed attempts back to 0.
func (c *Consumer) attempt(sessionCtx context.Context, m *Message, mayHaveFailed bool) (outcome Outcome, err error) {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return 0, fmt.Errorf("%w: beginning a transaction: %w", errOutage, err)
	}
	defer rollback(ctx, tx)
	outcome, err = c.addToInbox(ctx, tx, m)
	if err != nil {
		return 0, err
	}
	// Start the timeout again, so that Handle has the whole time, even if it took long to get a connection, or addToInbox had to wait for
	// another transaction with the same event.
	ctx, cancel = c.withTimeout(sessionCtx)
	defer cancel()
	if outcome == Handled {
		if err := c.callHandle(m.withTrace(ctx), tx, m); err != nil {
			return 0, classifyError(tx, err)
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("Handle took longer than Options.Timeout, %s", c.opts.Timeout)
		}
	}
	if mayHaveFailed {
		if _, err := tx.Exec(ctx, c.opts.Schema.callStatement("forget_failures($1, $2)"), c.opts.Name, m.EventID); err != nil {
			return 0, classifyError(tx, err)
		}
	}
	if err := tx.Commit(ctx); err != nil {
		return 0, classifyError(tx, fmt.Errorf("committing: %w", err))
	}
	return outcome, nil
}

// addToInbox adds the event to the inbox. It returns Duplicate or Outdated if the event must not be handled. Otherwise it returns Handled,
// which is the outcome if Handle succeeds. An error wraps errOutage or ErrPoison.
func (c *Consumer) addToInbox(ctx context.Context, tx pgx.Tx, m *Message) (Outcome, error) {
	// If this machine dies or is suspended, PostgreSQL may not notice it for hours. Other consumers of the event would wait in first_seen for
	// as long. So let PostgreSQL end the transaction if it gets no statement for longer than Handle may take.
	idleTimeout := (min(c.opts.Timeout, math.MaxInt32*time.Millisecond-idleMargin) + idleMargin).Milliseconds()
	var first bool
	err := tx.QueryRow(ctx, c.opts.Schema.callStatement("first_seen($1, $2), set_config('idle_in_transaction_session_timeout', $3, true)"),
		c.opts.Name, m.EventID, strconv.FormatInt(idleTimeout, 10)).Scan(&first, nil)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%w: %w", errOutage, c.opts.Schema.explainError(err))
	case !first:
		return Duplicate, nil
	case !c.opts.LatestOnly:
		return Handled, nil
	}
	latest := false
	err = tx.QueryRow(ctx, c.opts.Schema.callStatement("is_latest($1, $2, $3, $4, $5)"),
		c.opts.Name, m.Source, m.AggregateType, m.AggregateID, m.Sequence).Scan(&latest)
	switch {
	case hasSQLState(err, "22", "54", "08P01"): // 22: data exceptions; 54: limits; 08P01: a zero byte in a text, with the simple protocol
		return 0, fmt.Errorf("%w: its aggregate can't be saved: %w", ErrPoison, err)
	case err != nil:
		return 0, fmt.Errorf("%w: %w", errOutage, c.opts.Schema.explainError(err))
	case !latest:
		return Outdated, nil
	}
	return Handled, nil
}

// callHandle calls Options.Handle with a copy of the message, so that a later attempt does not see what Handle has changed. If Handle
// panics, callHandle returns an error with the stack.
func (c *Consumer) callHandle(ctx context.Context, tx pgx.Tx, m *Message) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
	}()
	message := *m
	message.Headers, message.Body = maps.Clone(m.Headers), bytes.Clone(m.Body)
	return c.opts.Handle(ctx, tx, &message)
}

// recordFailure counts a failed attempt, and returns the number of the event's failed attempts. If an outage was the cause, it counts
// nothing, and returns an error. unclearFailures is how often this event has failed with errUnclearCause. If that is more than
// maxUnclearFailures, the event is probably the cause, and the attempt is counted.
func (c *Consumer) recordFailure(sessionCtx context.Context, m *Message, failure error, unclearFailures int) (attempts int, err error) {
	switch {
	case errors.Is(failure, errUnclearCause) && unclearFailures > maxUnclearFailures:
		// The event may have crashed the server. Do not try it again before this attempt is counted.
		for try := 0; sessionCtx.Err() == nil; try++ {
			if attempts, err = c.countFailure(sessionCtx, m, failure); err == nil {
				return attempts, nil
			}
			c.waitForRecovery(sessionCtx, m, err, try)
		}
		return 0, failure
	case errors.Is(failure, errOutage), errors.Is(failure, ErrUnavailable):
		return 0, failure
	}
	return c.countFailure(sessionCtx, m, failure)
}

// countFailure counts a failed attempt of the event in the inbox_failures table, and returns the number of the event's failed attempts. It
// returns an error if the database is down, or if the inbox does not exist.
func (c *Consumer) countFailure(sessionCtx context.Context, m *Message, failure error) (attempts int, err error) {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return 0, err
	}
	defer rollback(ctx, tx)
	text := errorText(failure)
	err = tx.QueryRow(ctx, c.opts.Schema.callStatement("count_failure($1, $2, $3)"), c.opts.Name, m.EventID, text).Scan(&attempts)
	if hasSQLState(err, "22P05") { // untranslatable_character: the database's encoding does not have all characters of the text
		rollback(ctx, tx)
		return c.countFailure(sessionCtx, m, errors.New(strconv.QuoteToASCII(text)))
	}
	if err != nil {
		return 0, c.opts.Schema.explainError(err)
	}
	return attempts, tx.Commit(ctx)
}

// errorText returns the text of an error for a column or a header: at most 1000 bytes of UTF-8 without zero bytes.
func errorText(err error) string {
	const maxLength = 1000
	text := err.Error()
	return strings.ToValidUTF8(strings.ReplaceAll(text[:min(len(text), maxLength)], "\x00", ""), "")
}

// withTimeout returns a context that ends after Options.Timeout, but not when sessionCtx is done. So a transaction can still be committed
// after the connection to RabbitMQ was lost, and while the consumer stops.
func (c *Consumer) withTimeout(sessionCtx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(sessionCtx), c.opts.Timeout)
}

// rollback rolls back tx, even if ctx is done. If tx was committed, rollback does nothing.
func rollback(ctx context.Context, tx pgx.Tx) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_ = tx.Rollback(ctx)
}
