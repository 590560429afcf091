package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox/internal/throttle"
)

// Consumer receives events from a RabbitMQ queue, and handles each event once. It acknowledges a message after the commit of the
// transaction in which the event was handled. If the process crashes between the commit and the acknowledgement, RabbitMQ delivers the
// message again. The consumer then finds the event in the inbox, and only acknowledges the message.
//
// The consumer reconnects for ever. If a connection is lost or the database is down, the consumer tries the event again, and does not count
// a failed attempt. But if the connection to the database is lost again and again while the same event is handled, or if the event's queries
// time out again and again, the event is probably the cause, so the attempts count as failed. After 30 seconds without its database,
// the consumer leaves the queue to other processes. It subscribes only while the database answers.
//
// An event that waits for a retry occupies no worker, only a place in Options.Prefetch. Failed attempts are counted in the inbox_failures
// table, so that the count and the back-off survive restarts. If an event kills the whole process, the consumer finds it by handling it
// alone after the restart, and gives it up after at most four crashes. The inbox records which events are given up, so that
// `outbox-relay list --given-up-by NAME` finds them.
//
// Events with the same source and ordering key are handled one after another, in the order in which the relay published them, if the queue
// has a single active consumer (see Options.Queue). While an event is retried, later events with its key wait, and events with other keys
// go on. If the event is given up, the consumer handles the next event with its key.
type Consumer struct {
	opts      Options
	processID uuid.UUID    // identifies this consumer's rows in the table inbox_attempts
	abandoned atomic.Int64 // number of calls of Handle that have ignored their timeout, and are still running
	isOrdered atomic.Bool  // whether this consumer is known to be in the table inbox_ordered

	// The throttles are never reset, so that many short outages cause only a few lines a minute. The end of an outage is logged only if the
	// outage was.
	connectionOutage     throttle.Throttle // RabbitMQ can't be reached
	handlingOutage       throttle.Throttle // no events can be handled, because the database or another service is down
	deadLetterOutage     throttle.Throttle // the dead-letter exchange does not accept a message
	giveUpMissing        throttle.Throttle // the SQL function give_up does not exist, or must not be called
	waitNotRecorded      throttle.Throttle // the SQL function retry_when_available fails, although the database answers
	prefetchFull         throttle.Throttle // all prefetched messages wait for a retry
	manyDeliveries       throttle.Throttle // a message is close to the delivery limit
	loggedConnected      atomic.Bool       // whether the last line about RabbitMQ says that there is a connection
	loggedHandlingOutage atomic.Bool       // whether the last line about handling says that there is an outage
}

// New returns a consumer with the given options. The consumer connects when Run is called. The error names all fields with a wrong value.
func New(o Options) (*Consumer, error) {
	if len(o.RoutingKeys) > 0 {
		o.Queue = cmp.Or(o.Queue, o.Name)
		o.DeadLetterExchange = cmp.Or(o.DeadLetterExchange, o.Name+".dead")
	}
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("inbox.Options: %w", err)
	}
	o.Logger = o.Logger.With("consumer", o.Name, "queue", o.Queue)
	return &Consumer{opts: o, processID: uuid.New()}, nil
}

const (
	dialTimeout       = 10 * time.Second
	heartbeatInterval = 10 * time.Second
	closeTimeout      = time.Second // how long to wait for an answer when a connection is closed or a transaction is rolled back

	// minRetryDelay and maxRetryDelay limit the delays between attempts to connect, and between attempts to handle an event during an
	// outage.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// stableSessionAge is the age at which a connection to RabbitMQ counts as stable. After the loss of a stable connection, the delays
	// begin with minRetryDelay again.
	stableSessionAge = 10 * time.Second
)

// Run handles messages until ctx is done. Then it takes no more messages, finishes and acknowledges those that it is handling, and returns
// nil. Run starts up to one goroutine for each prefetched message, one for each call of Handle, one that watches the database, and one
// that deletes old rows. All of them have ended when Run returns nil.
//
// Run returns an error if the queue is a stream, or if abandoned calls of Handle are still running (see Options.Timeout). It goes on until
// there are as many such calls as Options.Workers, or until ctx is done. After this error end the process, because nothing else can stop
// the calls. Do not wait for the pool's Close, because they still hold connections.
func (c *Consumer) Run(ctx context.Context) error {
	var pruning waitGroup
	defer pruning.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.opts.Retention > 0 {
		pruning.Go(func() { c.prune(ctx) })
	}
	prefetch := 0
	retries := 0 // since the last stable connection
	for node := 0; c.awaitDatabase(ctx); node++ {
		if node == 0 {
			prefetch = c.initialPrefetch(ctx)
		}
		startedAt := time.Now()
		err := c.newSession(node, prefetch).run(ctx)
		if time.Since(startedAt) > stableSessionAge {
			retries = 0
		}
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, errStream):
			return err
		case errors.Is(err, errAbandoned), c.areAllWorkersAbandoned():
			return fmt.Errorf("%w, in as many calls as Options.Workers", errAbandoned)
		case errors.Is(err, errHandover):
			c.loggedConnected.Store(false)
			c.opts.Logger.Warn("the queue is left to other processes until the database answers")
		case errors.Is(err, errRestorePrefetch):
			prefetch = c.opts.Prefetch
			c.opts.Logger.Info("returning to the full prefetch", "prefetch", prefetch)
		case c.connectionOutage.AllowError(err):
			c.loggedConnected.Store(false)
			c.opts.Logger.Warn("no connection to RabbitMQ, will retry", "error", err)
		}
		sleep(ctx, backoffDelay(minRetryDelay, maxRetryDelay, retries))
		retries++
	}
	if n := c.abandoned.Load(); n > 0 {
		return fmt.Errorf("%w, in %d calls", errAbandoned, n)
	}
	return nil
}

// closeError returns an error that says why a connection or its channel was closed. cause is nil if RabbitMQ gave no reason.
func closeError(cause *amqp.Error) error {
	if cause == nil {
		return errors.New("the connection was closed")
	}
	// The AMQP client closes the connection without telling which message it could not read, so the consumer can't reject the message.
	if !cause.Server && (strings.Contains(cause.Reason, "frame_max") || strings.Contains(cause.Reason, amqp.ErrSyntax.Reason)) {
		return fmt.Errorf("a message has headers that are too large or too deeply nested for the AMQP client; "+
			"remove it from the queue, for example in RabbitMQ's management pages: %w", cause)
	}
	return fmt.Errorf("the connection or its channel was closed: %w", cause)
}

// dial connects to a RabbitMQ node, and gives up when ctx is done. name identifies the connection in RabbitMQ's management pages. abort closes
// the socket, which ends a write that is blocked because RabbitMQ does not read. conn.Close can't do this, because it may wait for that write.
func (o *Options) dial(ctx context.Context, node int, name string) (conn *amqp.Connection, abort func(), err error) {
	url, err := o.amqpURL(node)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(name)
	// The AMQP handshake ignores ctx, so the socket is closed when ctx is done. keepOpen prevents this. It returns false if the socket was
	// already closed.
	keepOpen := func() bool { return true }
	conn, err = amqp.DialConfig(url, amqp.Config{
		Heartbeat:  heartbeatInterval,
		Properties: properties,
		Dial: func(network, address string) (net.Conn, error) {
			socket, err := new(net.Dialer).DialContext(ctx, network, address)
			if err == nil {
				abort = func() { _ = socket.Close() }
				keepOpen = context.AfterFunc(ctx, abort)
			}
			return socket, err
		},
	})
	if !keepOpen() {
		return nil, nil, errors.Join(ctx.Err(), err)
	}
	return conn, abort, err
}

// closeConn closes the connection, and waits at most closeTimeout for RabbitMQ's answer.
func closeConn(conn *amqp.Connection) { _ = conn.CloseDeadline(time.Now().Add(closeTimeout)) }

// prune deletes inbox rows that are older than Options.Retention, at once and then every hour, until ctx is done.
func (c *Consumer) prune(ctx context.Context) {
	for ctx.Err() == nil {
		var deleted int64
		err := c.call(ctx, &deleted, "prune_inbox($1, make_interval(secs => $2))", c.opts.Name, c.opts.Retention.Seconds())
		switch {
		case err != nil && ctx.Err() == nil:
			c.opts.Logger.Warn("deleting old inbox rows failed, will retry in an hour", "error", err)
		case deleted > 0:
			continue // because there may be more old rows than one batch deletes
		}
		sleep(ctx, time.Hour)
	}
}

// call calls an SQL function of the inbox in a transaction of its own. It scans the function's result into result, unless that is nil.
func (c *Consumer) call(ctx context.Context, result any, function string, args ...any) error {
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return err
	}
	defer rollback(ctx, tx)
	if err := tx.QueryRow(ctx, c.opts.Schema.callStatement(function), args...).Scan(result); err != nil {
		return c.opts.Schema.explainError(err)
	}
	return tx.Commit(ctx)
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// backoffDelay returns the delay before a retry. The delay is minDelay for the first retry, and doubles with each further retry up to
// maxDelay. It is then shortened at random by up to a half.
func backoffDelay(minDelay, maxDelay time.Duration, earlierRetries int) time.Duration {
	delay := maxDelay
	if minDelay <= maxDelay>>earlierRetries { // shifts maxDelay, because minDelay could overflow
		delay = minDelay << earlierRetries
	}
	return delay - rand.N(delay/2+1)
}
