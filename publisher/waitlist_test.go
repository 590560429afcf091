package publisher

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// simulation plays the table, the relay and the queues for a breaker, so that hours take no time. It needs synctest.
type simulation struct {
	*breaker
	logs   stacktest.Buffer
	isFull map[string]bool // by event type or aggregate type

	bySecond map[int64][]*waitingRow
	lastDue  int64

	claims, sends, published int
}

type waitingRow struct {
	event     event.Event
	isClaimed bool
}

func newSimulation(isFull map[string]bool) *simulation {
	s := &simulation{isFull: isFull, bySecond: map[int64][]*waitingRow{}}
	s.restart()
	return s
}

func (s *simulation) restart() {
	s.breaker = newBreaker("outbox", slog.New(slog.NewTextHandler(&s.logs, nil)))
}

func (s *simulation) publish(events []event.Event) {
	builder, outcomes := &messageBuilder{exchange: "outbox"}, make([]event.Outcome, len(events))
	for i := range events {
		s.claims++
		d := s.admit(&events[i], builder.destinationOf(&events[i]), time.Now())
		if outcomes[i] = d.outcome; d.send {
			s.sends++
			outcomes[i] = confirmedOutcome(destination{}, !s.isFull[events[i].Type] && !s.isFull[events[i].AggregateType], false)
		} else if d.probe != nil { // only the configured exchange exists
			s.sends++
			outcomes[i].Verdict = event.ClosedChannel
			s.recordProbe(d.probe, outcomes[i], &amqp.Error{Code: amqp.NotFound, Server: true, Recover: true})
		}
	}
	s.recordOutcomes(builder, events, outcomes)
	for i, o := range outcomes {
		if o.Verdict == event.Acked {
			s.published++
		}
		if o.Destination == "" {
			continue
		}
		row, due := &waitingRow{event: events[i]}, time.Now().Add(o.RetryAfter).Unix()
		row.event.Nacked, row.event.WaitedFor = row.event.Nacked || o.Verdict == event.Nacked, o.Destination
		s.bySecond[due], s.lastDue = append(s.bySecond[due], row), max(s.lastDue, due)
	}
}

// claim publishes the events that match filter, and are due next, up to the second until. An empty filter matches all.
func (s *simulation) claim(filter event.WaitingFilter, until int64) {
	var events []event.Event
	hasRoom := func() bool { return filter.Limit == 0 || len(events) < filter.Limit }
	for second := time.Now().Unix(); second <= until && hasRoom(); second++ {
		for _, row := range s.bySecond[second] {
			if !row.isClaimed && hasRoom() && (filter.Destination == "" || filter.Destination == row.event.WaitedFor) {
				row.isClaimed, events = true, append(events, row.event)
			}
		}
	}
	s.publish(events)
}

func (s *simulation) run(seconds int) {
	for range seconds {
		time.Sleep(time.Second)
		select {
		case now := <-s.timer.C:
			s.tick(now)
		default:
		}
		s.claim(event.WaitingFilter{}, time.Now().Unix())
		for len(s.retryRequests) > 0 {
			s.claim(<-s.retryRequests, s.lastDue)
		}
	}
}

//test:slow simulates 100,000 events
func TestFullQueueForAnHour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const waiting, seconds = 100_000, 3600
		s := newSimulation(map[string]bool{"full": true})
		if s.publish(withOwnKeys(newEvents("full", waiting))); s.sends != waiting {
			t.Fatalf("%d first sends", s.sends)
		}
		for range seconds {
			s.publish(withOwnKeys(newEvents("healthy", 1)))
			s.run(1)
		}
		repeats, claims, lines := s.sends-waiting-seconds, s.claims-waiting-seconds, strings.Count(s.logs.String(), "\n")
		t.Logf("%d repeats, %d claims, %d log lines, %d lists", repeats, claims, lines, len(s.lists["outbox"]))
		if s.published != seconds || repeats > seconds || claims > 150*seconds || lines > 61 || len(s.lists["outbox"]) > maxKeyLists+1 {
			t.Errorf("too many, or only %d healthy events are published", s.published)
		}
		clear(s.isFull)
		if s.run(3); s.published != waiting+seconds {
			t.Errorf("%d events still wait", waiting+seconds-s.published)
		}
		if s.run(15); len(s.lists) > 0 {
			t.Error("lists are left")
		}
		if n := strings.Count(s.logs.String(), "accepts messages again"); n != 1 {
			t.Errorf("the end was logged %d times", n)
		}
	})
}

func TestQueueRecoversWhileAnotherStaysFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(map[string]bool{"long": true, "short": true})
		s.publish(withOwnKeys(newEvents("long", 5000)))
		s.run(600)
		s.publish(withOwnKeys(newEvents("short", 1000)))
		s.run(5)
		s.isFull["short"], s.sends = false, 0
		if s.run(15); s.published != 1000 || s.sends > 1020 {
			t.Errorf("%d events are published with %d messages", s.published, s.sends)
		}
	})
}

func TestAnotherRelayContinuesTheLists(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(map[string]bool{"a": true})
		s.publish(withOwnKeys(newEvents("a", 5000)))
		s.run(600)
		s.restart()
		clear(s.isFull)
		if s.run(15); s.published < 5000-maxKeyLists {
			t.Errorf("%d events are published", s.published)
		}
		if s.run(62); s.published != 5000 { // a list with a single event is found only when that event is due
			t.Errorf("in the end %d events are published", s.published)
		}
	})
}

// The events never come back, as if they were discarded.
func TestBreakerForgets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, e := newSimulation(nil), &newEvents("a", 1)[0]
		for i := range maxCircuits + 1000 {
			dest := destination{exchange: fmt.Sprint(i)}
			s.recordProbe(s.admit(e, dest, time.Now()).probe, event.Outcome{Verdict: event.Nacked}, nil)
			s.wait(s.listFor(e, dest), "")
		}
		if len(s.circuits) > maxCircuits || len(s.lists) > maxBudgets+1 {
			t.Errorf("%d circuits, %d budgets", len(s.circuits), len(s.lists))
		}
		time.Sleep(memoryTime)
		if s.run(600); len(s.circuits)+len(s.lists)+len(s.probes) > 0 {
			t.Errorf("%d circuits and %d budgets are left", len(s.circuits), len(s.lists))
		}
		if s.timer.Stop() {
			t.Error("the timer still runs")
		}
	})
}

// The oldest events of a shared list go to a queue that stays full.
func TestQueueRecoversInASharedList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const long, short = maxKeyLists + 10, 2000
		s, events := newSimulation(map[string]bool{"long": true, "a": true}), withOwnKeys(newEvents("a", long+short))
		for i := range long {
			events[i].AggregateType = "long"
		}
		s.publish(events)
		s.run(600)
		s.isFull["a"], s.sends = false, 0
		if s.run(180); s.published != short || s.sends > 3*short {
			t.Errorf("%d events are published with %d messages", s.published, s.sends)
		}
	})
}

func TestListsAndWaitsAreLimited(t *testing.T) {
	t.Parallel()
	s, ids := newSimulation(nil), map[string]bool{}
	for i := range 20_000 {
		o := s.wait(s.listFor(&event.Event{Type: fmt.Sprint(i)}, destination{fmt.Sprint(i / 100), fmt.Sprint(i)}), "")
		if ids[o.Destination] = true; len(ids) > maxLists+maxBudgets || o.RetryAfter > time.Minute+tickInterval {
			t.Fatalf("%d lists, a wait of %s", len(ids), o.RetryAfter)
		}
	}
}

// All events have one type, and each has its own routing key. Few of them go to the queue that recovers.
func TestQueueRecoversBesideThousandsOfItsType(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const long, short = 5000, 200
		s, events := newSimulation(map[string]bool{"region1": true, "region2": true}), newEvents("a", long+short)
		for i := range events {
			e := &events[i]
			e.AggregateType = fmt.Sprint("region", 1+i/long)
			e.RoutingKey = new("a." + e.ID.String() + "." + e.AggregateType)
		}
		s.publish(events)
		s.run(120)
		s.isFull["region2"], s.sends = false, 0
		if s.run(10); s.published != short || s.sends > short+15 {
			t.Errorf("%d events are published with %d messages", s.published, s.sends)
		}
	})
}

func TestWrongExchangesAreTriedAtTheFullRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, events := newSimulation(nil), withOwnKeys(newEvents("a", 10*maxDenials))
		for i := range events {
			events[i].Exchange = new(fmt.Sprint(i))
		}
		s.publish(events)
		for second := 1; second <= 10; second++ {
			if s.sends != second*maxDenials {
				t.Fatalf("%d denials in %d seconds", s.sends, second)
			}
			s.run(1)
		}
	})
}
