// Package listener tells the relay when an outbox may have news. It keeps a connection to PostgreSQL that LISTENs for notifications. It does
// not read events. All outboxes of a database share one Listener, and each has a [Subscription].
//
// Writers are the transactions that insert events. Commits that notify have to wait for each other, so only one writer of a database
// notifies at a time. But each writer counts its commit in a sequence of its outbox, the counter. After each notification the Listener
// checks the counters, and wakes the outboxes whose counters have changed. It repeats the check until no writer is committing (check.go).
//
// A ping is a notification from the Listener to itself. It shows that the connection works, because none arrives over a half-open
// connection, or through a pooler in transaction mode (ping.go).
//
// The Listener may also wake an outbox that has no news. While the Listener is disconnected, the relay has to poll.
package listener

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgxlisten"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Options configure a Listener. All fields are required.
type Options struct {
	// Connect opens the connection that LISTENs. It must lead to PostgreSQL itself, not to a pooler in transaction mode.
	Connect func(ctx context.Context) (*pgx.Conn, error)
	// UseConn calls use with a connection other than the one that LISTENs, and returns its error. Several goroutines call it. The
	// connection may lead to a pooler (see [sql.Database]).
	UseConn func(ctx context.Context, use func(*pgx.Conn) error) error
	// UseOutboxConn is like UseConn, for [Subscription.NotifyOthers]. All outboxes may call that at the same time, and
	// the Listener's own statements should not queue behind them.
	UseOutboxConn func(ctx context.Context, use func(*pgx.Conn) error) error
	Logger        *slog.Logger
}

const (
	connectTimeout    = 10 * time.Second
	minReconnectDelay = 50 * time.Millisecond
	// maxReconnectDelay limits the delay between two attempts to connect. The back-off then makes the delay up to a half longer or shorter at
	// random, so the real delay is at most 5 s.
	maxReconnectDelay = 3300 * time.Millisecond
)

// senderSeparator divides the payload of a notification into the schema, which is empty in a ping, and the sender: the number of a writer's
// commit, or the id of a Listener. The name of a schema can't contain it.
const senderSeparator = "\n"

// relayPrefix begins the id of each Listener.
const relayPrefix = "relay "

// errQueueFillsUp means that neither writers nor relays notify, because PostgreSQL's notification queue is more than a quarter full.
var errQueueFillsUp = errors.New("PostgreSQL's notification queue fills up")

// Listener LISTENs for notifications while Run runs. Any goroutine may call the other methods at any time.
type Listener struct {
	opts           Options
	pingRequested  chan struct{}               // receives a value when a ping, a notification to this Listener itself, has to be sent now
	backOff        *backoff.ExponentialBackOff // the delays between attempts to connect
	checkRequested chan struct{}               // receives a value when writers may have committed without a notification
	id             string                      // identifies this Listener; the payloads of its own notifications end with this id

	mu            sync.Mutex
	session       *session                 // nil if there is no connection
	subscriptions map[string]*Subscription // by schema
	roundTrip     time.Duration            // how long the last ping took to arrive; 0 if none has arrived
	outage        throttle.Throttle
	lastErr       error // why the last connection was lost, or the last attempt has failed

	// The result of the last search for the counters. mu guards these fields, too.
	countersFoundAt time.Time                // zero if the next check has to search again
	byCounter       map[uint32]*Subscription // by the oid of the counter
	withoutCounter  map[string]*Subscription // those whose counter can't be read, so that each check wakes them
	mayBeLocked     bool                     // whether one of these may only be locked, so that checks go on until it is free
	hasCheckFailed  bool
}

// session is the state of one connection that LISTENs.
type session struct {
	socket     net.Conn
	receivedAt time.Time // when the last notification arrived, including pings
	pingSentAt time.Time // when the last ping was sent to this session; zero if none was sent
	pingErr    error     // errQueueFillsUp if that has prevented the last ping; otherwise nil
	isVerified bool      // whether a ping has arrived, which shows that the connection works
}

// New returns a Listener without connecting.
func New(o Options) *Listener {
	backOff := backoff.NewExponentialBackOff()
	backOff.InitialInterval, backOff.MaxInterval, backOff.Multiplier = minReconnectDelay, maxReconnectDelay, 2
	return &Listener{
		opts: o, subscriptions: map[string]*Subscription{}, byCounter: map[uint32]*Subscription{}, checkRequested: make(chan struct{}, 1),
		pingRequested: make(chan struct{}, 1), backOff: backOff, id: relayPrefix + uuid.NewString(),
	}
}

// Connected reports whether the Listener has a connection over which notifications arrive.
func (l *Listener) Connected() bool {
	_, connected := l.RoundTrip()
	return connected
}

// Problem says why no notifications arrive. It returns "" if they do, or if the first attempt to connect has not failed yet.
func (l *Listener) Problem() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isDown := l.outage.Age(); !isDown {
		return ""
	}
	return l.lastErr.Error()
}

// RoundTrip returns how long the last ping took to arrive, or 0 if none has arrived yet. A ping is a notification from the Listener to
// itself. connected reports whether notifications arrive now.
func (l *Listener) RoundTrip() (roundTrip time.Duration, connected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.roundTrip, l.session != nil && l.session.isVerified
}

// Run LISTENs until ctx is done, and reconnects after failures. It starts two goroutines, for pings and for checks, and waits for
// their end before it returns.
func (l *Listener) Run(ctx context.Context) {
	// ReconnectDelay is short, because connect itself waits between two attempts.
	p := pgxlisten.Listener{Connect: l.connect, LogError: l.handleError, ReconnectDelay: time.Millisecond}
	p.Handle(sql.Channel, l)
	ctx, stop := context.WithCancel(ctx)
	var goroutines sync.WaitGroup
	goroutines.Go(func() { l.sendPings(ctx) })
	goroutines.Go(func() { l.checkAfterNotifications(ctx) })
	_ = p.Listen(ctx) // returns when ctx is done
	stop()
	goroutines.Wait()
}

// connect opens the connection that LISTENs. pgxlisten calls it at the start, and again after each failure. After a failure, connect first
// waits, so that it does not burden the database.
func (l *Listener) connect(ctx context.Context) (*pgx.Conn, error) {
	if _, hasFailed := l.outage.Age(); hasFailed && !chans.Sleep(ctx, l.backOff.NextBackOff(), nil) {
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	return l.opts.Connect(ctx)
}

// HandleBacklog records that a new connection LISTENs. It is a callback of pgxlisten, which has chosen the name. It runs on the goroutine
// that calls Run.
func (l *Listener) HandleBacklog(_ context.Context, _ string, conn *pgx.Conn) error {
	l.mu.Lock()
	l.session = &session{socket: conn.PgConn().Conn()}
	l.mu.Unlock()
	chans.Signal(l.pingRequested)
	return nil
}

// HandleNotification handles a notification. It wakes the outbox that the notification names. A writer's notification also
// starts a check, even if this relay does not serve its outbox. pgxlisten calls HandleNotification on the goroutine that calls Run.
func (l *Listener) HandleNotification(ctx context.Context, n *pgconn.Notification, conn *pgx.Conn) error {
	schema, sender, _ := strings.Cut(n.Payload, senderSeparator)
	number, _ := strconv.ParseInt(sender, 10, 64) // 0 unless the sender is a writer
	l.mu.Lock()
	s := l.session
	if s != nil {
		s.receivedAt = time.Now()
		_ = s.socket.SetReadDeadline(time.Time{})
	}
	if sub := l.subscriptions[schema]; sub != nil && sender != l.id {
		sub.recordNotification(sender, number)
	}
	l.mu.Unlock()
	if number != 0 {
		chans.Signal(l.checkRequested)
	}
	if schema == "" && sender == l.id && s != nil {
		return l.handlePing(ctx, conn, s)
	}
	return nil
}

// handleError records that the connection was lost, or that an attempt to connect failed. pgxlisten also calls it when ctx is done.
func (l *Listener) handleError(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		err = l.session.explainSilence()
	}
	l.session = nil
	l.lastErr = err
	l.logFailed(err)
	l.signalConnectionChanged()
}

// signalConnectionChanged tells all subscriptions that notifications begin or cease to arrive. The caller holds l.mu.
func (l *Listener) signalConnectionChanged() {
	for _, sub := range l.subscriptions {
		chans.Signal(sub.connectionChanged)
	}
}

// notify sends a notification for a schema, or a ping if schema is empty. Like writers, it does not add to a queue that is filling up.
func (l *Listener) notify(ctx context.Context, conn *pgx.Conn, schema string) error {
	const notify = "select pg_catalog.pg_notify($1, $2) where pg_catalog.pg_notification_queue_usage() operator(pg_catalog.<) 0.25"
	tag, err := conn.Exec(ctx, notify, sql.Channel, schema+senderSeparator+l.id)
	if err == nil && tag.RowsAffected() == 0 {
		return errQueueFillsUp
	}
	return err
}
