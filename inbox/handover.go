package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
)

// A process that has lost its database must not keep the queue, because another one may be able to handle the events.
// It leaves the queue when a probe has failed for handoverDelay, and subscribes only after a successful probe. Failed
// attempts alone do not make it leave, because it might then leave again and again, which uses up the delivery limit.

const (
	handoverDelay = 30 * time.Second
	probeInterval = 500 * time.Millisecond
)

var errHandover = errors.New("the queue is left to other processes")

// awaitDatabase probes the database until it answers or ctx is done, and reports whether it has answered.
func (c *Consumer) awaitDatabase(ctx context.Context) bool {
	for ; ctx.Err() == nil; sleep(ctx, probeInterval) {
		probeCtx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
		// This changes nothing, but it fails on a standby, and if the inbox or the privileges are missing.
		err := c.call(probeCtx, nil, "end_attempt($1, $2)", c.opts.Name, uuid.New())
		cancel()
		if err == nil {
			return true
		}
		if ctx.Err() == nil {
			c.logOutage(err)
		}
	}
	return false
}

// watchDatabase probes the database after each call of reportOutage, and ends the session if the outage lasts. It
// returns when sessionCtx is done.
func (s *session) watchDatabase(sessionCtx context.Context) {
	for {
		select {
		case <-sessionCtx.Done():
			return
		case <-s.needsProbe:
		}
		ctx, cancel := context.WithTimeout(sessionCtx, handoverDelay)
		if !s.awaitDatabase(ctx) {
			s.end(errHandover)
		}
		cancel()
		sleep(sessionCtx, probeInterval)
	}
}

// reportOutage logs that m can't be handled because the database or another service is down. In the first case it also
// wakes watchDatabase.
func (s *session) reportOutage(m *Message, err error) {
	s.logOutage(err, "event_id", m.EventID)
	if !errors.Is(err, ErrUnavailable) {
		select {
		case s.needsProbe <- struct{}{}:
		default:
		}
	}
}

// logOutage logs that the database or another service is down: once a minute, and if there is a new cause.
func (c *Consumer) logOutage(err error, attributes ...any) {
	cause := err
	if errors.Is(err, ErrUnavailable) {
		cause = ErrUnavailable // the handler's text may differ for each event
	}
	if c.handlingOutage.AllowError(cause) {
		c.loggedHandlingOutage.Store(true)
		c.opts.Logger.Warn("events wait for the end of an outage; no failed attempt is counted", append(attributes, "error", err)...)
	}
}
