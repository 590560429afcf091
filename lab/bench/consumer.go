package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// processStart is the zero point of all times in this program.
var processStart = time.Now()

// now returns the time since processStart.
func now() time.Duration { return time.Since(processStart) }

// consumer receives the messages of a sandbox's queue, without acknowledgements, and records when each event arrived. It has one goroutine,
// which stop ends.
type consumer struct {
	at         []time.Duration // time of the first arrival, by event number; zero if the event has not arrived
	unique     atomic.Int64    // number of different events that have arrived
	duplicates atomic.Int64
	invented   atomic.Int64 // messages that nobody has sent
	broker     *amqp.Connection
	reading    sync.WaitGroup
}

// consume starts a consumer for events with numbers below capacity.
func (sb *sandbox) consume(queue string, capacity int) (*consumer, error) {
	c := &consumer{at: make([]time.Duration, capacity)}
	var err error
	if c.broker, err = amqp.Dial(sb.amqpURL); err != nil {
		return nil, err
	}
	ch, err := c.broker.Channel()
	if err != nil {
		return nil, errors.Join(err, c.broker.Close())
	}
	deliveries, err := ch.Consume(queue, "", true, false, false, false, nil)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("consuming: %w", err), c.broker.Close())
	}
	c.reading.Go(func() {
		for d := range deliveries {
			c.receive(d.Body)
		}
	})
	return c, nil
}

func (c *consumer) receive(body []byte) {
	t := now()
	n, ok := parseNumber(body)
	switch {
	case !ok || n >= len(c.at):
		c.invented.Add(1)
	case c.at[n] != 0:
		c.duplicates.Add(1)
	default:
		c.at[n] = t
		c.unique.Add(1)
	}
}

// await waits until the given number of different events has arrived. It returns an error if no event arrives for a minute, or if a message
// arrives that nobody has sent.
func (c *consumer) await(ctx context.Context, want int) error {
	const arrivalTimeout = time.Minute
	seen, since := c.unique.Load(), now()
	for seen < int64(want) {
		if err := kit.Sleep(ctx, 2*time.Millisecond); err != nil {
			return err
		}
		if n := c.unique.Load(); n > seen {
			seen, since = n, now()
		}
		if now()-since > arrivalTimeout {
			return fmt.Errorf("only %d of %d events came, and no other for %s", seen, want, arrivalTimeout)
		}
	}
	if n := c.invented.Load(); n > 0 {
		return fmt.Errorf("%d messages that nobody sent", n)
	}
	return nil
}

// stop ends the consumer. The field at may be read only after that.
func (c *consumer) stop() {
	_ = c.broker.Close()
	c.reading.Wait()
}

const payloadSize = 512 // bytes

// payload returns a JSON object of payloadSize bytes that contains the event number n.
func payload(n int) []byte { return sizedPayload(n, payloadSize) }

// sizedPayload is like payload, but returns size bytes.
func sizedPayload(n, size int) []byte {
	b := fmt.Appendf(make([]byte, 0, size), `{"n":%d,"pad":"`, n)
	for len(b) < size-2 {
		b = append(b, 'x')
	}
	return append(b, '"', '}')
}

// payloadSQL is an SQL expression for the payload of the event number in the column i. $3 is payloadSize.
const payloadSQL = `(rpad('{"n":' || i || ',"pad":"', $3 - 2, 'x') || '"}')`

// parseNumber returns the event number in a payload. It accepts a space before the number, because jsonb adds one.
func parseNumber(body []byte) (n int, ok bool) {
	_, rest, _ := bytes.Cut(body, []byte(`"n":`))
	digits, _, _ := bytes.Cut(rest, []byte(","))
	n, err := strconv.Atoi(string(bytes.TrimSpace(digits)))
	return n, err == nil
}

// payloads returns the payloads of the events with the numbers from first to last.
func payloads(first, last, size int) (all [][]byte) {
	for n := first; n <= last; n++ {
		all = append(all, sizedPayload(n, size))
	}
	return all
}
