package listener

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// pingInterval is the time without any notification after which the Listener checks its connection with a ping, a notification to itself.
	pingInterval = 15 * time.Second
	// pingTimeout is the maximum time for a ping to arrive. If a ping takes longer, the connection counts as lost.
	pingTimeout = 5 * time.Second
	// pingRetryDelay is the time before the next attempt if a ping can't be sent.
	pingRetryDelay = 200 * time.Millisecond
)

// sendPings sends a ping after each reconnect, and after pingInterval without any notification, until ctx is done.
func (l *Listener) sendPings(ctx context.Context) {
	for wait := pingInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-l.pingRequested:
		case <-time.After(wait):
		}
		wait = l.pingIfDue(ctx)
	}
}

// pingIfDue sends a ping unless the connection is known to work, and returns the time until the next may be due. If no notification
// arrives within pingTimeout after a ping, reading fails, and pgxlisten replaces the connection.
func (l *Listener) pingIfDue(ctx context.Context) (wait time.Duration) {
	began := time.Now()
	l.mu.Lock()
	s := l.session
	if s == nil {
		wait = pingInterval
	} else if s.isVerified {
		wait = pingInterval - began.Sub(s.receivedAt)
	}
	if wait <= 0 {
		s.pingSentAt = began
	}
	l.mu.Unlock()
	if wait > 0 {
		return wait
	}
	pingCtx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	// If the queue fills up, writers do not notify either. So that counts as a ping that does not arrive, and the relay begins to poll.
	err := l.opts.UseConn(pingCtx, func(conn *pgx.Conn) error { return l.notify(pingCtx, conn, "") })
	if err != nil && !errors.Is(err, errQueueFillsUp) {
		l.opts.Logger.Debug("listener could not notify itself", "error", err)
		return pingRetryDelay
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.pingErr = err
	if s.receivedAt.Before(began) && ctx.Err() == nil {
		_ = s.socket.SetReadDeadline(time.Now().Add(pingTimeout)) // HandleNotification removes it
	}
	return pingInterval
}

// explainSilence returns the probable cause if no notification has arrived over a connection, not even a ping.
func (s *session) explainSilence() error {
	if s.pingErr != nil {
		return s.pingErr
	}
	if s.isVerified {
		return fmt.Errorf("no notification within %s: the connection is half-open", pingTimeout)
	}
	return fmt.Errorf("no notification within %s: the listen URL seems to lead through a transaction-mode pooler: "+
		"point --listen-url at PostgreSQL itself", pingTimeout)
}

// handlePing is called when a ping has arrived, on the goroutine that LISTENs. After the first one, it prepares the session, and records that
// the connection works.
func (l *Listener) handlePing(ctx context.Context, conn *pgx.Conn, s *session) error {
	l.mu.Lock()
	if !s.pingSentAt.IsZero() { // zero if the ping was sent to check the previous connection, and arrives on this one
		l.roundTrip = time.Since(s.pingSentAt)
	}
	isVerified := s.isVerified
	l.mu.Unlock()
	if isVerified {
		return nil
	}
	if err := prepareSession(ctx, conn); err != nil {
		_ = conn.Close(ctx)
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == s {
		s.isVerified = true
		l.backOff.Reset()
		l.logConnected()
		l.countersFoundAt = time.Time{} // this may be another server
		l.signalConnectionChanged()
		chans.Signal(l.checkRequested) // for writers that are silent because of a notification that came before the LISTEN
	}
	return nil
}

// prepareSession changes settings of the PostgreSQL session that LISTENs. It turns off the idle timeout, because the session may be idle
// for long. It also shortens the TCP timeouts. If the relay's host disappears, PostgreSQL then soon ends the session, whose unread
// notifications would fill its queue.
//
// Call prepareSession only after the first ping has arrived. The ping shows that there is no pooler in transaction mode, which would use the
// session with the changed settings for other clients, too.
func prepareSession(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	// The session is the Listener's own even if a pooler in session mode has kept sql.SetSearchPath from changing it.
	const settings = "select " + sql.SetSessionSearchPath + `,
		pg_catalog.set_config('idle_session_timeout', '0', false), pg_catalog.set_config('tcp_user_timeout', '30000', false),
		pg_catalog.set_config('tcp_keepalives_idle', '15', false), pg_catalog.set_config('tcp_keepalives_interval', '5', false),
		pg_catalog.set_config('tcp_keepalives_count', '3', false)`
	if _, err := conn.Exec(ctx, settings); err != nil {
		return fmt.Errorf("setting the search_path and the timeouts of the LISTEN connection: %w", err)
	}
	return nil
}
