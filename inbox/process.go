package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

// maxUnclearFailures is the number of failures with errUnclearCause that do not count as failed attempts of an event. Each further one counts.
const maxUnclearFailures = 2

// outageRetryInterval is the pause after a retry that met an outage, before the retry of another message. Without it, thousands of waiting
// messages would flood the service that is down.
const outageRetryInterval = 50 * time.Millisecond

// idleMargin is how much longer than Options.Timeout a transaction may wait for its next statement.
const idleMargin = 5 * time.Second

// idleTimeoutSetting returns the value for idle_in_transaction_session_timeout, in milliseconds. The setting has 32 bits.
func (c *Consumer) idleTimeoutSetting() string {
	timeout := min(c.opts.Timeout, math.MaxInt32*time.Millisecond-idleMargin) + idleMargin
	return strconv.FormatInt(timeout.Milliseconds(), 10)
}

// process tries to handle a message until it succeeds or gives up, and then acknowledges the message. When sessionCtx is done, because the
// connection to RabbitMQ is lost or the consumer stops, process makes no more attempts. RabbitMQ then delivers the message again. The caller
// must have acquired a worker for the first attempt, which process releases.
func (s *session) process(sessionCtx context.Context, d *amqp.Delivery) {
	m, err := s.opts.parseMessage(d)
	if err != nil {
		s.workers.release()
		s.giveUp(sessionCtx, m, err, 0)
		return
	}
	var history failureHistory
	if delay := s.remainingBackoff(sessionCtx, m); delay > 0 {
		s.workers.release()
		s.backOff(sessionCtx, m, delay)
		s.retry(sessionCtx, m, &history)
	} else {
		s.work(sessionCtx, m, &history)
	}
	for history.last != nil {
		if history.outages == 0 && (history.attempts >= s.opts.MaxAttempts || errors.Is(history.last, ErrPoison)) {
			s.giveUp(sessionCtx, m, history.last, history.attempts)
			return
		}
		if sessionCtx.Err() != nil {
			return
		}
		s.backOff(sessionCtx, m, s.logRetry(sessionCtx, m, &history))
		if !s.retry(sessionCtx, m, &history) {
			return
		}
	}
}

// remainingBackoff returns how long a redelivered message still has to wait after a failure in an earlier session, perhaps of another
// process. It ignores errors, because the attempt that follows reports an outage.
func (c *Consumer) remainingBackoff(sessionCtx context.Context, m *Message) time.Duration {
	if !m.Redelivered {
		return 0
	}
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return 0
	}
	defer rollback(ctx, tx)
	var attempts int
	var failedAt, now time.Time
	// An event has no back-off if it was given up, or waits for another service. The query reads these columns through JSON, because older
	// versions of the schema lack them.
	query := "select attempts, failed_at, pg_catalog.now() from " + pgx.Identifier{string(c.opts.Schema), "inbox_failures"}.Sanitize() +
		` f where consumer = $1 and event_id = $2 and not pg_catalog.to_jsonb(f) @> '{"is_given_up": true}'` +
		" and pg_catalog.to_jsonb(f) ->> 'waiting_since' is null"
	if err := tx.QueryRow(ctx, query, c.opts.Name, m.EventID).Scan(&attempts, &failedAt, &now); err != nil {
		return 0
	}
	return c.delayAfter(attempts) - max(0, now.Sub(failedAt))
}

// delayAfter returns the delay between an event's last failed attempt and its next one.
func (c *Consumer) delayAfter(attempts int) time.Duration {
	return backoffDelay(c.opts.BackoffBase, c.opts.BackoffMax, max(0, attempts-1))
}

// failureHistory describes the failures of one message.
type failureHistory struct {
	last     error // error of the last attempt; nil before the first attempt, and after a success
	attempts int   // number of failed attempts in inbox_failures
	outages  int   // number of attempts in a row that were not counted because of an outage
	unclear  int   // number of attempts that have failed with errUnclearCause

	serviceDelay time.Duration // until the next attempt, if the inbox has recorded the last one as ErrUnavailable; otherwise 0
}

// work makes one attempt, and records the result in history. It acknowledges the message after a success, and releases the caller's worker.
func (s *session) work(sessionCtx context.Context, m *Message, history *failureHistory) {
	defer s.workers.release()
	outcome, failure := s.attemptCountingCrashes(sessionCtx, m, history.last != nil)
	history.last, history.serviceDelay = failure, 0
	if failure == nil {
		if (history.outages > 0 || m.Redelivered) && s.loggedHandlingOutage.Swap(false) {
			s.opts.Logger.Info("events are handled again")
		}
		s.acknowledge(m, outcome)
		return
	}
	// These events are given up at once, because a retry could use up another connection of the pool, or kill the process. The failure is not
	// saved, so that the next process does not begin with a back-off if this one ends before the dead letter is sent.
	if errors.Is(failure, errAbandoned) || errors.Is(failure, errProcessDied) {
		history.last = fmt.Errorf("%w: %w", ErrPoison, failure)
		history.attempts, history.outages = history.attempts+1, 0
		s.observe(m, Failed)
		return
	}
	if errors.Is(failure, ErrUnavailable) {
		history.serviceDelay = s.recordWaiting(sessionCtx, m, failure)
	}
	if errors.Is(failure, errUnclearCause) {
		history.unclear++
	}
	if attempts, err := s.recordFailure(sessionCtx, m, failure, history.unclear); err != nil {
		history.last = err
		history.outages++
	} else {
		history.attempts, history.outages = attempts, 0
		s.observe(m, Failed)
	}
}

// retry waits for a worker, and makes another attempt. It returns false if sessionCtx is done before the attempt.
func (s *session) retry(sessionCtx context.Context, m *Message, history *failureHistory) bool {
	if !s.retries.acquire(sessionCtx) {
		return false
	}
	defer s.retries.release()
	if !s.workers.acquire(sessionCtx) {
		return false
	}
	s.work(sessionCtx, m, history)
	if history.last != nil && history.outages > 0 {
		sleep(sessionCtx, outageRetryInterval)
	}
	return true
}

// logRetry logs the last failure, and returns the delay before the next attempt.
func (s *session) logRetry(sessionCtx context.Context, m *Message, history *failureHistory) time.Duration {
	if history.outages > 0 {
		s.reportOutage(m, history.last)
		return cmp.Or(history.serviceDelay, backoffDelay(minRetryDelay, maxRetryDelay, history.outages-1))
	}
	level := slog.LevelWarn
	if history.attempts > 1 { // one warning for each event is enough, because thousands may be failing
		level = slog.LevelDebug
	}
	delay := s.delayAfter(history.attempts)
	s.opts.Logger.Log(sessionCtx, level, "handling an event failed, will retry", "event_id", m.EventID, "event_type", m.Type,
		"aggregate_id", m.AggregateID, "attempt", history.attempts, "wait", delay, "error", history.last)
	return delay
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
	defer func() {
		if !errors.Is(err, errAbandoned) {
			rollback(ctx, tx)
		}
	}()
	outcome, err = c.addToInbox(ctx, tx, m)
	if err != nil {
		return 0, err
	}
	if mayHaveFailed { // before Handle, which may change the role; a rollback undoes it
		if _, err := tx.Exec(ctx, c.opts.Schema.callStatement("forget_failures($1, $2)"), c.opts.Name, m.EventID); err != nil {
			return 0, fmt.Errorf("%w: %w", errOutage, c.opts.Schema.explainError(err))
		}
	}
	// Start the timeout again, so that Handle has the whole time, even if it took long to get a connection, or addToInbox had to wait for
	// another transaction with the same event.
	ctx, cancel = c.withTimeout(sessionCtx)
	defer cancel()
	if outcome == Handled {
		if err := c.callHandle(m.withTrace(ctx), tx, m); errors.Is(err, errAbandoned) {
			return 0, err
		} else if err != nil {
			return 0, classifyError(tx, err)
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("Handle took longer than Options.Timeout, %s", c.opts.Timeout)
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
	var first bool
	err := tx.QueryRow(ctx, c.opts.Schema.callStatement("first_seen($1, $2), set_config('idle_in_transaction_session_timeout', $3, true)"),
		c.opts.Name, m.EventID, c.idleTimeoutSetting()).Scan(&first, nil)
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

// recordFailure counts a failed attempt, and returns the number of the event's failed attempts. If an outage was the cause, it counts
// nothing, and returns an error. unclearFailures is how often this event has failed with errUnclearCause. If that is more than
// maxUnclearFailures, the event is probably the cause, and the attempt is counted.
func (s *session) recordFailure(sessionCtx context.Context, m *Message, failure error, unclearFailures int) (attempts int, err error) {
	switch {
	case errors.Is(failure, errUnclearCause) && unclearFailures > maxUnclearFailures:
		// The event may have crashed the server. Do not try it again before this attempt is counted.
		for try := 0; sessionCtx.Err() == nil; try++ {
			if attempts, err = s.countFailure(sessionCtx, m, failure); err == nil {
				return attempts, nil
			}
			s.reportOutage(m, err)
			sleep(sessionCtx, backoffDelay(minRetryDelay, maxRetryDelay, try))
		}
		return 0, failure
	case errors.Is(failure, errOutage), errors.Is(failure, ErrUnavailable):
		return 0, failure
	}
	return s.countFailure(sessionCtx, m, failure)
}

// countFailure counts a failed attempt of the event in the inbox_failures table, and returns the number of the event's failed attempts. It
// returns an error if the database is down, or if the inbox does not exist.
func (c *Consumer) countFailure(sessionCtx context.Context, m *Message, failure error) (attempts int, err error) {
	err = c.callWithFailure(sessionCtx, &attempts, "count_failure", m, failure)
	return attempts, err
}

// recordWaiting saves in the inbox that the event waits for another service, so that operators can see it. It returns the delay before the
// next attempt, or 0 if nothing was saved. The event waits in both cases.
func (c *Consumer) recordWaiting(sessionCtx context.Context, m *Message, failure error) time.Duration {
	var seconds float64
	err := c.callWithFailure(sessionCtx, &seconds, "retry_when_available", m, failure)
	if err != nil && !isOutage(err) && c.waitNotRecorded.Allow() { // if the database is down, the next attempt logs that
		c.opts.Logger.Warn("operators can't see that events wait for another service: "+
			"run `outbox-relay migrate`, and then the SQL that `outbox-relay migrate --grants` prints", "error", err)
	}
	return time.Duration(seconds * float64(time.Second))
}

// callWithFailure calls an SQL function whose arguments are the consumer, the event and the text of an error.
func (c *Consumer) callWithFailure(sessionCtx context.Context, result any, function string, m *Message, failure error) error {
	ctx, cancel := c.withTimeout(sessionCtx)
	defer cancel()
	text := errorText(failure)
	err := c.call(ctx, result, function+"($1, $2, $3)", c.opts.Name, m.EventID, text)
	if hasSQLState(err, "22P05") { // untranslatable_character: the database's encoding does not have all characters of the text
		return c.call(ctx, result, function+"($1, $2, $3)", c.opts.Name, m.EventID, strconv.QuoteToASCII(text))
	}
	return err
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
