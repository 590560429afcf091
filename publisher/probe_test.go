package publisher

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
)

func (s *simulation) admitKey(key string) decision {
	return s.admit(&newEvents("a", 1)[0], destination{"outbox", key}, time.Now())
}

func TestSlowConfirmsDoNotKeepAnExchangeSplit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, overdue := newSimulation(nil), 0
		s.suspect(nil, destination{exchange: "outbox"}, errConfirmTimeout)
		for i := range 40 {
			p := s.admitKey(fmt.Sprint(i)).probe
			if p == nil {
				break
			}
			if s.run(2); p.timeout < 2*time.Second {
				overdue++
				s.recordOverdue(p)
			}
			s.recordProbe(p, event.Outcome{Verdict: event.Acked}, nil)
		}
		if overdue > 2 || !s.admitKey("new").send {
			t.Errorf("%d probes were overdue, or the exchange is still split", overdue)
		}
	})
}

func TestEventThatWasDeniedLateGetsTheWholeTimeout(t *testing.T) {
	t.Parallel()
	s := newSimulation(nil)
	s.suspect(nil, destination{exchange: "outbox"}, errConfirmTimeout)
	p := s.admitKey("a").probe
	s.recordOverdue(p)
	s.recordProbe(p, event.Outcome{Verdict: event.Unsendable}, &amqp.Error{Code: amqp.PreconditionFailed, Server: true, Recover: true})
	if next := s.admit(&p.event, p.dest, time.Now()).probe; p.timeout == 0 || next.timeout != 0 {
		t.Error(p.timeout, next.timeout)
	}
}

func TestForbiddenKeySplitsItsExchangeOnlyOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, denial := newSimulation(nil), &amqp.Error{Code: amqp.AccessRefused, Reason: "access to topic", Server: true, Recover: true}
		s.suspect(nil, destination{exchange: "outbox"}, denial)
		for range 10 {
			p := s.admitKey("forbidden").probe
			if p == nil || p.timeout != 0 {
				t.Fatalf("want a probe with the whole timeout, got %+v", p)
			}
			s.recordProbe(p, event.Outcome{Verdict: event.ClosedChannel}, denial)
			s.run(10)
		}
		if !s.admitKey("new").send {
			t.Error("the exchange is still split")
		}
	})
}

// sendToSilentKeys offers one event for each of n routing keys. No probe gets a confirm.
func (s *simulation) sendToSilentKeys(format string, n int) {
	for i := range n {
		if p := s.admitKey(fmt.Sprintf(format, i)).probe; p != nil {
			s.recordOverdue(p)
		}
	}
}

func TestHealthyKeyBesideSilentOnesOfItsType(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		silent, healthy string
		keys, sessions  int
	}{
		{"eu.%04d", "us.0001", 5000, 1},
		{"tenant%d", "tenant99", 60, 1},
		{"tenant.%04d", "tenant.9999", 100, 6},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSimulation(nil)
			s.suspect(nil, destination{exchange: "outbox"}, errConfirmTimeout)
			for range test.sessions {
				for p := range s.probes {
					s.recordProbe(p, unknownOutcome(errStopping), errStopping)
				}
				for range 3 {
					s.sendToSilentKeys(test.silent, test.keys)
					s.run(1)
				}
			}
			if d := s.admitKey(test.healthy); d.probe == nil {
				t.Errorf("%+v: %+v", test, d)
			}
		})
	}
}
