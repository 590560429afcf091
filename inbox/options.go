package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	amqp "github.com/rabbitmq/amqp091-go"
)

// Options are the options of a Consumer. Start with DefaultOptions, and set at least Name, RoutingKeys, AMQPURLs, Database and Handle.
type Options struct {
	// Name identifies the consumer in the inbox. All processes that consume from the same queue must use the same name. Consumers with
	// different handlers must use different names. Otherwise, if one of them has handled an event, the others ignore it. If you change the name
	// later, the consumer does not recognize the events that it has already handled, and handles them again if they are redelivered.
	Name string

	AMQPURLs []string // URLs of the RabbitMQ nodes, which are tried in turn
	// ReadAMQPURLs replaces AMQPURLs if a password or a token can change. Any goroutine calls it before each attempt to connect. Its error is
	// logged, and the consumer tries again. For the database, set BeforeConnect in the pool's configuration.
	ReadAMQPURLs func() ([]string, error)

	Database Database // contains the inbox and the data that Handle changes; use a *pgxpool.Pool with at least Workers connections
	Schema   Schema   // the database schema that contains the inbox

	// RoutingKeys select the events, such as "order.placed" or "order.#". By default an event's routing key is its type. On each new
	// connection the consumer declares Queue as a quorum queue with a single active consumer, and binds it to Exchange with these keys. It
	// also declares DeadLetterExchange, and a queue of the same name.
	//
	// Leave RoutingKeys empty if you declare the queues yourself. Then you must set Queue and DeadLetterExchange.
	RoutingKeys []string
	Exchange    string // the exchange that Queue is bound to; the relay declares the default, "outbox"

	// Queue is the queue with the events. With RoutingKeys its default is Name.
	//
	// If you declare it yourself, it must be a quorum queue or a classic queue, not a stream.
	// Declare a quorum queue with a high x-delivery-limit, such as 1000, and with x-dead-letter-exchange, which can be the same as
	// DeadLetterExchange. Each time the consumer's connection ends, RabbitMQ counts a delivery for all prefetched messages, good or bad. At the
	// limit, 20 by default in RabbitMQ 4, it sends them to that exchange, or deletes them if there is none.
	//
	// If the order of events with an ordering key matters, declare the queue with the argument x-single-active-consumer. Otherwise several
	// processes can handle events with the same key at the same time. If one process is too slow, distribute the events over several queues,
	// as described in docs/consumers.md.
	Queue string

	// Handle applies the effect of an event in tx. The consumer then commits tx, which also contains the event's inbox row; Handle must not
	// commit or roll back. ctx is done after Timeout, and contains the trace context of the message. Up to Workers calls run at the
	// same time, each in its own goroutine.
	//
	// After an error or a panic the consumer rolls back and retries later. After MaxAttempts failed attempts it gives up. If the error
	// wraps ErrPoison, it gives up at once. If the error wraps ErrUnavailable, it retries until Handle succeeds.
	Handle func(ctx context.Context, tx pgx.Tx, m *Message) error

	// Declare, if not nil, is called on each new connection, to declare your own exchanges, queues and bindings. After an
	// error the consumer reconnects.
	Declare func(*amqp.Channel) error

	// DeadLetterExchange receives the events that are given up, with their original routing key. A queue must be bound to it. An event
	// stays in its queue until this exchange has confirmed it. If its headers leave no room for the error within RabbitMQ's frame_max, the
	// dead letter has the header x-inbox-headers-dropped instead of them. With RoutingKeys its default is Name + ".dead".
	DeadLetterExchange string

	// Observe, if not nil, is called with each outcome of a message, for example to count it in a metric. It is called after the commit and
	// before the acknowledgement. Like Handle, it is called by several goroutines at the same time. It must not block.
	Observe func(*Message, Outcome)

	Workers int // number of messages that are handled at the same time; retries get half of the workers, but at least one

	// Prefetch is the maximum number of messages that RabbitMQ has delivered, but the consumer has not acknowledged yet. It must be at
	// least Workers. Events that wait for a retry count, and so do later events with their ordering keys. If these use up Prefetch, the rest
	// of the queue waits, and the consumer logs a warning.
	//
	// Choose less than the default if messages are large, because they are kept in memory, or if Handle takes about a second or more.
	// Other processes can't take prefetched messages, and up to version 4.2 RabbitMQ takes all of them back if one has waited for its
	// consumer_timeout, 30 minutes by default. The consumer then reconnects and goes on.
	//
	// If the order matters in a quorum queue, give all its consumers the same Prefetch, and lower it only while the queue is empty. The queue
	// puts messages that come back behind those that came back earlier, so each connection has to take all of these.
	Prefetch int

	MaxAttempts int // number of failed attempts after which an event is given up; outages of the database do not count

	// Timeout is the maximum time for Handle and the commit, and for each other transaction that a message needs.
	//
	// If Handle ignores its context, and has not returned five seconds after Timeout, the consumer abandons the call: it logs an error, ends
	// the transaction, and gives the event up. There is no retry, because each such call keeps a connection of the pool. See also Run.
	Timeout time.Duration

	// BackoffBase is the delay between the first and the second attempt of an event. The delay doubles with each attempt up to BackoffMax.
	// Each delay is shortened at random by up to a half. A lost connection or a restart does not end it.
	BackoffBase, BackoffMax time.Duration

	// LatestOnly makes the consumer skip outdated events: if it has already handled a later event of the same aggregate, it acknowledges the
	// event without calling Handle. The later event is the one with the higher number in the x-outbox-sequence header. Only events
	// with the same Message.Source are compared.
	//
	// Use LatestOnly only if each event contains the whole state of its aggregate, and if producers lock the aggregate before they enqueue an
	// event, so that its events are committed in the order of their numbers. The consumer can't detect that an event is missing, because all
	// aggregates share one sequence.
	//
	// If the sequence of the outbox is set back by a restored dump or a failover to a logical replica, the consumer takes new events for
	// old ones, and does not handle them. Before the relay runs again, set the sequence forward as described in
	// docs/consumers.md.
	LatestOnly bool

	// Retention is the age at which the inbox rows with this consumer's Name are deleted; 0 keeps them for ever. If an event is
	// delivered again after its row was deleted, it is handled again. So Retention must be longer than these three periods together: the
	// relay's --retention (because operators can redeliver an event for that long), the longest outage, and the time that a message can stay
	// in a queue or a dead-letter queue.
	Retention time.Duration

	Logger *slog.Logger
}

// Database begins transactions. *pgxpool.Pool implements it. Several goroutines call Begin at the same time.
type Database interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// DefaultOptions returns options with which the consumer tries an event ten times, within four to nine minutes, before it gives up.
func DefaultOptions() Options {
	return Options{
		Schema:      Default,
		Exchange:    "outbox",
		Workers:     4,
		Prefetch:    2000,
		MaxAttempts: 10,
		BackoffBase: time.Second,
		BackoffMax:  5 * time.Minute,
		Timeout:     20 * time.Second,
		Retention:   30 * 24 * time.Hour,
		Logger:      slog.Default(),
	}
}

// minRetention is the minimum of Options.Retention. By default the relay keeps events for this time (--retention), and operators can
// redeliver them.
const minRetention = 72 * time.Hour

// amqpURL returns the current URL of a RabbitMQ node. It takes the index modulo the number of nodes.
func (o *Options) amqpURL(node int) (string, error) {
	if o.ReadAMQPURLs == nil {
		return o.AMQPURLs[node%len(o.AMQPURLs)], nil
	}
	urls, err := o.ReadAMQPURLs()
	if err != nil {
		return "", fmt.Errorf("calling Options.ReadAMQPURLs: %w", err)
	}
	if len(urls) == 0 {
		return "", errors.New("Options.ReadAMQPURLs has returned no URL")
	}
	url := urls[node%len(urls)]
	if _, err := amqp.ParseURI(url); err != nil { // without the URL and the error, because they may contain a password
		return "", errors.New("Options.ReadAMQPURLs has returned a text that is not an AMQP URL")
	}
	return url, nil
}

// validate returns an error that names all fields with a wrong value, or nil.
func (o *Options) validate() error {
	var problems []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			problems = append(problems, fmt.Errorf(format, args...))
		}
	}
	require(o.Name != "", "Name must not be empty")
	require((len(o.AMQPURLs) == 0) != (o.ReadAMQPURLs == nil), "AMQPURLs or ReadAMQPURLs is required, but not both")
	for i, url := range o.AMQPURLs {
		_, err := amqp.ParseURI(url)
		require(err == nil, "AMQPURLs[%d] is not an AMQP URL", i) // without the URL and the error, because they may contain a password
	}
	require(o.Queue != "", "Queue must not be empty, unless RoutingKeys is set")
	require(o.Exchange != "" || len(o.RoutingKeys) == 0, "Exchange must not be empty")
	require(o.Database != nil, "Database must not be nil")
	require(o.Schema != "", "Schema must not be empty")
	require(o.Handle != nil, "Handle must not be nil")
	require(o.DeadLetterExchange != "", "DeadLetterExchange must not be empty, unless RoutingKeys is set: it gets the events that are given up")
	require(o.Workers > 0, "Workers must be positive, and is %d", o.Workers)
	require(o.Prefetch >= o.Workers, "Prefetch must not be less than Workers, %d, and is %d", o.Workers, o.Prefetch)
	require(o.Prefetch <= math.MaxUint16, "Prefetch must be at most %d, which is AMQP's limit, and is %d", math.MaxUint16, o.Prefetch)
	require(o.MaxAttempts > 0, "MaxAttempts must be positive, and is %d", o.MaxAttempts)
	require(o.BackoffBase > 0, "BackoffBase must be positive, and is %s", o.BackoffBase)
	require(o.BackoffMax >= o.BackoffBase,
		"BackoffMax must not be less than BackoffBase, %s, and is %s", o.BackoffBase, o.BackoffMax)
	require(o.Timeout > 0, "Timeout must be positive, and is %s", o.Timeout)
	require(o.Retention == 0 || o.Retention >= minRetention,
		"Retention must be 0 or at least %s, and is %s", minRetention, o.Retention)
	require(o.Logger != nil, "Logger must not be nil")
	return errors.Join(problems...)
}
