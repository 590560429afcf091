package dispatcher

import (
	"context"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

const breaksTheConnection = "each time the connection to RabbitMQ broke"

var connectionLost = event.Outcome{Verdict: event.Unknown, Reason: "EOF", RetryAfter: 4 * time.Second}

func TestEventThatKeepsBreakingTheConnectionIsNamed(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.answerType("poison", connectionLost)
		s.insert(100, "poison")
		s.trickle("healthy", time.Second, 5*time.Minute)
		s.wantLines(5, breaksTheConnection, "event_id="+s.table.rows[0].ID.String()+" times=", "events handed back")
		r.broker.answerType("poison", acked)
		s.wantPublishedAfter(5 * time.Minute)
		s.wantLines(5, breaksTheConnection)
	})
}

func TestConnectionThatOftenBreaksBlamesNoEvent(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.answerWith(func(_ context.Context, e *event.Event) event.Outcome {
			if e.Sequence%2 == 0 && r.broker.timesSent(e.Sequence) < suspectAfter {
				return connectionLost
			}
			return acked
		})
		s.trickle("test", time.Second, time.Minute)
		s.wantPublishedAfter(time.Minute)
		s.wantLines(0, breaksTheConnection)
	})
}

func (b *fakeBroker) timesSent(sequence int64) (n int) {
	for _, sent := range b.sequences("") {
		if sent == sequence {
			n++
		}
	}
	return n
}
