package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

var errStream = errors.New("it is a stream, which would skip the events that arrive while the consumer is away: use a quorum or classic queue")

var errCancelled = errors.New("RabbitMQ has ended the subscription: the queue was deleted, its node has failed, or the consumer timeout is over")

// session handles the messages of one connection to RabbitMQ. Each sequence of messages with the same ordering key, and each message
// without a key, has a goroutine. The goroutine holds a place in workers only during an attempt.
type session struct {
	*Consumer
	node     int                     // see Options.amqpURL
	prefetch int                     // less than Options.Prefetch after a crash
	end      context.CancelCauseFunc // ends the session; run returns the cause

	workers     semaphore     // limits the attempts that run at the same time
	retries     semaphore     // limits retries to half of the workers, so that new events do not wait behind all retries that are due
	untried     semaphore     // has one place; see acquireForFirstAttempt
	needsProbe  chan struct{} // wakes watchDatabase
	backlog     backlog
	deadLetters deadLetterPublisher
}

func (c *Consumer) newSession(node int, prefetch int) *session {
	return &session{
		Consumer: c, node: node, prefetch: prefetch,
		workers:     make(semaphore, c.opts.Workers),
		retries:     make(semaphore, max(1, c.opts.Workers/2)),
		untried:     make(semaphore, 1),
		needsProbe:  make(chan struct{}, 1),
		backlog:     backlog{keys: map[orderingKey]*keyBacklog{}},
		deadLetters: deadLetterPublisher{opts: &c.opts, node: node},
	}
}

// run connects to RabbitMQ, and handles messages until the connection is lost, ctx is done, or s.end is called. It returns the reason.
// RabbitMQ puts the messages that were not acknowledged back into the queue.
func (s *session) run(ctx context.Context) error {
	conn, abort, err := s.opts.dial(ctx, s.node, "inbox "+s.opts.Name)
	if err != nil {
		return fmt.Errorf("connecting to RabbitMQ: %w", err)
	}
	defer closeConn(conn)
	defer s.deadLetters.close()
	// The calls up to the subscription ignore ctx, so close the socket when ctx is done. Later it must stay open for acknowledgements.
	keepOpen := context.AfterFunc(ctx, abort)
	defer keepOpen()
	channel, err := conn.Channel()
	if err != nil {
		return fmt.Errorf("opening a channel: %w", err)
	}
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))
	cancelled := channel.NotifyCancel(make(chan string, 1))
	deliveries, err := s.subscribe(channel)
	if err != nil {
		return err
	}
	if !keepOpen() {
		return ctx.Err()
	}
	if !s.loggedConnected.Swap(true) {
		s.opts.Logger.Info("consuming")
	}

	ctx, s.end = context.WithCancelCause(ctx)
	defer s.end(nil)
	var running waitGroup
	running.Go(func() { s.dispatch(ctx, deliveries) })
	running.Go(func() { s.watchDatabase(ctx) })
	select {
	case <-ctx.Done():
	case cause := <-closed:
		s.end(closeError(cause))
	case _, ok := <-cancelled:
		if ok {
			s.end(errCancelled)
		} else { // the AMQP client has closed cancelled, because the channel was closed
			s.end(closeError(<-closed))
		}
	}
	running.Wait()
	return context.Cause(ctx)
}

// subscribe declares the queue, and begins to consume from it. The error wraps errStream if the queue is a stream.
func (s *session) subscribe(channel *amqp.Channel) (<-chan amqp.Delivery, error) {
	if s.opts.Declare != nil {
		if err := s.opts.Declare(channel); err != nil {
			return nil, fmt.Errorf("declaring queue %q (Options.Declare): %w", s.opts.Queue, err)
		}
	}
	if len(s.opts.RoutingKeys) > 0 {
		if err := s.opts.declareQueues(channel); err != nil {
			return nil, err
		}
	}
	if err := channel.Qos(s.prefetch, 0, false); err != nil {
		return nil, fmt.Errorf("setting the prefetch: %w", err)
	}
	deliveries, err := channel.Consume(s.opts.Queue, "", false, false, false, false, amqp.Table{
		// AMQP can't ask for the type of a queue. But only streams refuse a consumer priority, and 0 is the default of the other types.
		"x-priority": int32(0),
		// At its consumer timeout RabbitMQ 4.3 takes back only the oldest messages, which changes the order. So set it to 23 days.
		"x-consumer-timeout": int32(2_000_000_000),
	})
	if err != nil {
		if strings.Contains(err.Error(), "invalid arg 'x-priority'") {
			err = errStream
		}
		return nil, fmt.Errorf("consuming from queue %q: %w", s.opts.Queue, err)
	}
	return deliveries, nil
}

// dispatch starts to handle the messages in the order of their arrival, until sessionCtx is done or deliveries is closed. Then it waits for
// the goroutines that it has started.
func (s *session) dispatch(sessionCtx context.Context, deliveries <-chan amqp.Delivery) {
	var handling waitGroup
	defer handling.Wait()
	for {
		select {
		case <-sessionCtx.Done():
			return
		case d, ok := <-deliveries:
			if !ok {
				return
			}
			if !d.Redelivered && s.restorePrefetch() { // all messages from before the crash were received
				return
			}
			if n := intHeader(&d, "x-delivery-count"); n >= s.opts.deliveryLimit()/2 && s.manyDeliveries.Allow() {
				s.opts.Logger.Warn("a message has come back many times; RabbitMQ removes it at the queue's delivery limit",
					"event_id", d.MessageId, "deliveries", n, "assumed_limit", s.opts.deliveryLimit())
			}
			if key := orderingKeyOf(&d); !s.backlog.add(key, &d) {
				s.checkPrefetch()
			} else if s.acquireForFirstAttempt(sessionCtx) {
				handling.Go(func() { s.processKey(sessionCtx, key, &d) })
			}
		}
	}
}

// processKey handles d, and then the messages that wait behind it. The caller must have acquired a worker, which processKey releases.
func (s *session) processKey(sessionCtx context.Context, key orderingKey, d *amqp.Delivery) {
	for {
		s.process(sessionCtx, d)
		if d = s.backlog.next(key); d == nil || !s.acquireForFirstAttempt(sessionCtx) {
			return
		}
	}
}

// acquireForFirstAttempt waits for a worker, and reports whether it has taken one. Only one first attempt at a time competes with the retries,
// so that a retry does not wait behind thousands of other keys.
func (s *session) acquireForFirstAttempt(sessionCtx context.Context) bool {
	if !s.untried.acquire(sessionCtx) {
		return false
	}
	defer s.untried.release()
	return s.workers.acquire(sessionCtx)
}

// backOff waits for delay, or until sessionCtx is done. From now on, m and the messages behind it count as blocked.
func (s *session) backOff(sessionCtx context.Context, m *Message, delay time.Duration) {
	s.backlog.block(m.key)
	s.checkPrefetch()
	sleep(sessionCtx, delay)
}

// checkPrefetch logs a warning if RabbitMQ can't deliver more messages because all prefetched ones are blocked. If the prefetch was reduced
// after a crash, checkPrefetch restores it instead.
func (s *session) checkPrefetch() {
	if s.backlog.countBlocked() >= s.prefetch && !s.restorePrefetch() && s.prefetchFull.Allow() {
		s.opts.Logger.Warn("the queue waits: Options.Prefetch is used up by failing events and later ones with their ordering keys",
			"prefetch", s.prefetch)
	}
}

// semaphore limits the number of goroutines that do something at the same time. Waiting goroutines get their turn in the order of arrival.
type semaphore chan struct{}

// acquire waits for a free place, and reports whether it has taken one. It takes none if ctx is done.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case s <- struct{}{}:
	}
	if ctx.Err() != nil {
		s.release()
		return false
	}
	return true
}

func (s semaphore) release() { <-s }
