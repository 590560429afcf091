package inbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/inbox/internal/throttle"
)

// Consumer receives events from a RabbitMQ queue, and handles each event once. It acknowledges a message after the commit of the
// transaction in which the event was handled. If the process crashes between the commit and the acknowledgement, RabbitMQ delivers the
// message again. The consumer then finds the event in the inbox, and only acknowledges the message.
//
// The consumer reconnects for ever. If a connection is lost or the database is down, the consumer tries the event again, and does not count
// a failed attempt. But if the connection to the database is lost again and again while the same event is handled, or if the event's queries
// time out again and again, the event is probably the cause, so the attempts count as failed.
//
// Failed attempts are counted in the inbox_failures table, so that the count survives restarts. If an event kills the whole process, the
// consumer can't count the attempt. A quorum queue counts it instead, and needs a dead-letter exchange for this case (see Options.Queue).
//
// Events with the same ordering key are handled one after another, in the order in which the relay published them, if the queue has a
// single active consumer (see Options.Queue). While an event is retried, later events with its key wait, and the other workers handle
// events with other keys. If the event is given up, the consumer handles the next event with its key.
type Consumer struct {
	opts Options
	// The throttles are never reset, so that many short outages cause only one line a minute. The end of an outage is logged only if the
	// outage was.
	connectionOutage     throttle.Throttle // RabbitMQ can't be reached
	handlingOutage       throttle.Throttle // no events can be handled, because the database or another service is down
	loggedConnected      atomic.Bool       // whether the last line about RabbitMQ says that there is a connection
	loggedHandlingOutage atomic.Bool       // whether the last line about handling says that there is an outage
}

// New returns a consumer with the given options. The consumer connects when Run is called. The error names all fields with a wrong value.
func New(o Options) (*Consumer, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("inbox.Options: %w", err)
	}
	o.Logger = o.Logger.With("consumer", o.Name, "queue", o.Queue)
	return &Consumer{opts: o}, nil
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
// nil. Run starts as many goroutines as Options.Workers says, and one that deletes old rows if Options.Retention is positive. All of them
// have ended when Run returns.
func (c *Consumer) Run(ctx context.Context) error {
	var pruning waitGroup
	if c.opts.Retention > 0 {
		pruning.Go(func() { c.prune(ctx) })
	}
	defer pruning.Wait()
	for try := 0; ctx.Err() == nil; try++ {
		startedAt := time.Now()
		err := c.runSession(ctx, c.opts.AMQPURLs[try%len(c.opts.AMQPURLs)])
		if time.Since(startedAt) > stableSessionAge {
			try = 0
		}
		if ctx.Err() != nil {
			break
		}
		if c.connectionOutage.Allow() {
			c.loggedConnected.Store(false)
			c.opts.Logger.Warn("no connection to RabbitMQ, will retry", "error", err)
		}
		sleep(ctx, backoffDelay(minRetryDelay, maxRetryDelay, try))
	}
	return nil
}

// runSession connects to RabbitMQ, and handles messages until the connection is lost or ctx is done. It returns the reason why it has
// ended.
func (c *Consumer) runSession(ctx context.Context, url string) error {
	conn, _, err := dial(ctx, url, "inbox "+c.opts.Name)
	if err != nil {
		return fmt.Errorf("connecting to RabbitMQ: %w", err)
	}
	defer closeConn(conn)
	channel, err := conn.Channel()
	if err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))
	cancelled := channel.NotifyCancel(make(chan string, 1))
	if c.opts.Declare != nil {
		if err := c.opts.Declare(channel); err != nil {
			return fmt.Errorf("declaring queue %q (Options.Declare): %w", c.opts.Queue, err)
		}
	}
	if err := channel.Qos(c.opts.Prefetch, 0, false); err != nil {
		return fmt.Errorf("setting the prefetch: %w", err)
	}
	deliveries, err := channel.Consume(c.opts.Queue, "", false, false, false, false, nil)
	if err != nil {
		return fmt.Errorf("consuming from queue %q: %w", c.opts.Queue, err)
	}
	if !c.loggedConnected.Swap(true) {
		c.opts.Logger.Info("consuming")
	}

	sessionCtx, endSession := context.WithCancelCause(ctx)
	defer endSession(nil)
	queue := newDeliveryQueue(deliveries)
	var workers waitGroup
	for range c.opts.Workers {
		workers.Go(func() { c.runWorker(sessionCtx, url, queue) })
	}
	select {
	case <-ctx.Done():
	case cause := <-closed:
		endSession(closeError(cause))
	case _, ok := <-cancelled:
		if ok { // RabbitMQ has ended the subscription
			endSession(fmt.Errorf("queue %q was deleted, or its leader is gone", c.opts.Queue))
		} else { // the AMQP client has closed cancelled, because the channel was closed
			endSession(closeError(<-closed))
		}
	}
	workers.Wait()
	return context.Cause(sessionCtx)
}

// closeError returns an error that says why a connection or its channel was closed. cause is nil if RabbitMQ gave no reason.
func closeError(cause *amqp.Error) error {
	if cause == nil {
		return errors.New("the connection was closed")
	}
	return fmt.Errorf("the connection or its channel was closed: %w", cause)
}

// runWorker handles one message after another until sessionCtx is done, which happens when the connection is lost or the consumer stops. It
// leaves the messages that are still waiting, because RabbitMQ puts all messages that were not acknowledged back into the queue.
func (c *Consumer) runWorker(sessionCtx context.Context, url string, queue *deliveryQueue) {
	for sessionCtx.Err() == nil {
		d := queue.receive(sessionCtx)
		for d != nil && sessionCtx.Err() == nil {
			key := orderingKey(d) // read before the message is handled, because Observe may change the headers
			c.process(sessionCtx, url, d)
			d = queue.finish(key)
		}
	}
}

// dial connects to RabbitMQ, and gives up when ctx is done. name identifies the connection in RabbitMQ's management pages. abort closes the
// socket, which ends a write that is blocked because RabbitMQ does not read. conn.Close can't do this, because it may wait for that write.
func dial(ctx context.Context, url, name string) (conn *amqp.Connection, abort func(), err error) {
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
		deleted, err := c.pruneBatch(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			c.opts.Logger.Warn("deleting old inbox rows failed, will retry in an hour", "error", err)
		case deleted > 0:
			continue // because there may be more old rows than one batch deletes
		}
		sleep(ctx, time.Hour)
	}
}

// pruneBatch deletes up to 10,000 old rows from each table of the inbox, and returns the number of deleted rows.
func (c *Consumer) pruneBatch(ctx context.Context) (deleted int64, err error) {
	tx, err := c.opts.Database.Begin(ctx)
	if err != nil {
		return 0, err
	}
	defer rollback(ctx, tx)
	err = tx.QueryRow(ctx, c.opts.Schema.callStatement("prune_inbox($1, make_interval(secs => $2))"), c.opts.Name, c.opts.Retention.Seconds()).
		Scan(&deleted)
	if err != nil {
		return 0, c.opts.Schema.explainError(err)
	}
	return deleted, tx.Commit(ctx)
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
	if earlierRetries < 30 && minDelay<<earlierRetries < maxDelay { // a longer shift could overflow
		delay = minDelay << earlierRetries
	}
	return delay - rand.N(delay/2+1)
}
