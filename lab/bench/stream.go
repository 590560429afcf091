package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/lab/kit"
)

// streamPayloadSize is the size of the payloads of a stream in bytes.
const streamPayloadSize = 500

// connectDuration is the time that the writers of a stream get to connect, before the first event.
const connectDuration = 300 * time.Millisecond

// stream describes events that are inserted at a constant rate, without BEGIN and COMMIT. Unlike a workload it ends on time, even if its
// writers can't keep up.
type stream struct {
	ended     func() bool     // reports whether the stream has to end early; may be nil
	committed []time.Duration // if not nil, receives the time at which each transaction returned, by the number of its first event

	rate    int // events per second of all writers together
	writers int
	keys    int // number of ordering keys, beginning with "key 0"; 0 means that events have none
	burst   int // events in each transaction; 0 means 1

	ownRoutingKeys bool // whether each event has a routing key of its own, which begins with its type
}

func (s stream) events(length time.Duration) int { return int(float64(s.rate) * length.Seconds()) }

// writeStream inserts events for length. It returns the time just before the INSERT of each event, by event number, or zero if no time was
// left for the event. It may be called from any goroutine.
func (sb *sandbox) writeStream(ctx context.Context, s stream, eventType string, length time.Duration) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, length+time.Minute)
	defer cancel()
	inserted := make([]time.Duration, s.events(length))
	burst := max(s.burst, 1)
	start := now() + connectDuration
	g, ctx := errgroup.WithContext(ctx)
	for i := range s.writers {
		g.Go(func() error {
			conn, err := pgx.Connect(ctx, sb.databaseURL)
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
			interval := time.Duration(burst) * time.Second / time.Duration(s.rate)
			for first := i * burst; first < len(inserted) && now() < start+length; first += s.writers * burst {
				if s.ended != nil && s.ended() {
					break
				}
				// Choose a random time in the interval, so that two streams are not in step.
				if err := kit.Sleep(ctx, start+time.Duration(first/burst)*interval+rand.N(interval)-now()); err != nil {
					return err
				}
				if river, ok := sb.system.(riverJobs); ok {
					inserted[first] = now()
					if err := river.commitJob(ctx, conn, eventType, first); err != nil {
						return err
					}
					s.recordCommit(first)
					continue
				}
				batch := &pgx.Batch{}
				for n := first; n < min(first+burst, len(inserted)); n++ {
					batch.Queue(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, routing_key)
						values ('order', 'order-42', $1, $2, $3, $4)`,
						eventType, sizedPayload(n, streamPayloadSize), s.orderingKey(n), s.routingKey(eventType, n))
					inserted[n] = now()
				}
				if err := conn.SendBatch(ctx, batch).Close(); err != nil {
					return fmt.Errorf("inserting %s: %w", eventType, err)
				}
				s.recordCommit(first)
			}
			return nil
		})
	}
	return inserted, g.Wait()
}

func (s stream) recordCommit(n int) {
	if s.committed != nil {
		s.committed[n] = now()
	}
}

// orderingKey returns the ordering key of event n, or nil.
func (s stream) orderingKey(n int) any {
	if s.keys == 0 {
		return nil
	}
	return fmt.Sprintf("key %d", n%s.keys)
}

// routingKey returns the routing key of event n, or nil.
func (s stream) routingKey(eventType string, n int) any {
	if !s.ownRoutingKeys {
		return nil
	}
	return fmt.Sprintf("%s.%d", eventType, n)
}

// countInserted returns the number of events that were inserted, according to the result of writeStream.
func countInserted(inserted []time.Duration) (n int) {
	for _, at := range inserted {
		if at != 0 {
			n++
		}
	}
	return n
}

// streamResult describes how the events of a stream arrived.
type streamResult struct {
	lags    []float64 // milliseconds from insert to arrival, by event number; for a missing event, to the end of the measurement
	behind  int       // events that had not arrived when the writers ended
	missing int       // events that had not arrived when the measurement ended
}

// summarizeStream compares the times of inserts and arrivals, in which zero means never. The writers ended at written, and the measurement
// at ended.
func summarizeStream(inserted, arrived []time.Duration, written, ended time.Duration) (r streamResult) {
	for n, from := range inserted {
		if from == 0 {
			continue
		}
		to := arrived[n]
		if to == 0 {
			to = ended
			r.missing++
		}
		if to > written {
			r.behind++
		}
		r.lags = append(r.lags, kit.Milliseconds(to-from))
	}
	return r
}

// lastFifth returns the lags of the last fifth of the events.
func (r streamResult) lastFifth() []float64 { return r.lags[len(r.lags)*4/5:] }

func (r streamResult) String() string {
	return fmt.Sprintf("%d events, %s, %d behind, %d missing", len(r.lags), formatPercentiles(r.lags), r.behind, r.missing)
}

// lagsOf returns the differences between from and to in milliseconds.
func lagsOf(from, to []time.Duration) []float64 {
	lags := make([]float64, len(from))
	for i := range from {
		lags[i] = kit.Milliseconds(to[i] - from[i])
	}
	return lags
}

// formatPercentiles formats the percentiles of latencies for the log.
func formatPercentiles(lags []float64) string {
	return fmt.Sprintf("p50 %.2f, p90 %.2f, p99 %.2f, max %.2f ms", kit.Percentile(lags, 50), kit.Percentile(lags, 90),
		kit.Percentile(lags, 99), kit.Percentile(lags, 100))
}
