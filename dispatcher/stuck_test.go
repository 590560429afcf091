package dispatcher

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	keysAreHeld = "ordering keys are held"
	noKeyIsHeld = "no ordering key is held"
	deadWait    = "DEAD events wait"
	noneIsDead  = "no event is DEAD"
)

func TestLogNamesAHeldKeyUntilItsEventIsRedelivered(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("unbound", returned)
	o.insert(1, "unbound", "ordering_key", "'order-7'")
	o.insert(71, "later", "ordering_key", "'order-7'")
	first := o.start()
	o.await(72, "status = 'DEAD' or waits_for = 'key' and status = 'PENDING'")
	first.stop()

	o.start(scanEvery(50 * time.Millisecond)) // this relay has never claimed one of these events
	o.awaitLog("keys=1 events=71 ordering_key=order-7 waiting=71 held_for=")
	o.awaitLog(`status=DEAD error="no queue" see="outbox-relay show `)
	o.awaitLog(`DEAD events wait for an operator" events=1 event_type=unbound error="no queue"`)

	o.broker.answerType("unbound", acked)
	o.operate("select outbox.redeliver(array(select id from outbox.events where status = 'DEAD'), 'test')")
	o.awaitFinished()
	o.awaitLog(noKeyIsHeld)
	o.awaitLog(noneIsDead)
	if sent := o.broker.sequences(""); !slices.IsSorted(sent) {
		t.Errorf("sent %v", sent)
	}
}

// setStuck sets what the table says about its stuck events.
func (s *simulation) setStuck(dead *scanner.DeadEvents, held *scanner.HeldKeys, pauses ...string) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.table.dead = dead
	s.table.held = held
	s.table.pauses = pauses
}

// wantLines fails the test unless each text is in the given number of log lines.
func (s *simulation) wantLines(n int, texts ...string) {
	s.t.Helper()
	for _, text := range texts {
		if lines := s.lines(text); len(lines) != n {
			s.t.Errorf("%d lines say %q, want %d", len(lines), text, n)
		}
	}
}

func TestStuckEventsHaveALineEachMinuteAndOneAtTheEnd(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.setStuck(&scanner.DeadEvents{Events: 1}, &scanner.HeldKeys{Keys: 1, Waiting: 1}, "paused")
		r := s.start("relay", scanEvery(5*time.Second))
		s.setStuck(&scanner.DeadEvents{Events: 1}, &scanner.HeldKeys{Keys: 1, Waiting: 71}, "paused")
		// A line comes with the first scan after its minute, so it can be a scan interval late.
		statements := r.statementsDuring(func() { time.Sleep(10*time.Minute + 5*time.Second) })
		s.wantLines(11, keysAreHeld, deadWait)
		s.wantLines(10, "waiting=71", "events are still paused")
		if statements["count dead"] != 10 || statements["count held"] != 10 {
			t.Errorf("statements in ten minutes: %v", statements)
		}

		s.setStuck(nil, nil)
		time.Sleep(5 * time.Second)
		s.wantLines(1, noKeyIsHeld, noneIsDead)
		before := s.log.String()
		time.Sleep(10 * time.Minute)
		if more := strings.TrimPrefix(s.log.String(), before); more != "" {
			t.Errorf("the log goes on:\n%s", more)
		}
	})
}

func TestStuckEventsThatComeAndGoHaveTwoLinesAMinute(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.start("relay", scanEvery(time.Second))
		for range 150 {
			s.setStuck(&scanner.DeadEvents{Events: 1}, &scanner.HeldKeys{Keys: 1})
			time.Sleep(2 * time.Second)
			s.setStuck(nil, nil)
			time.Sleep(2 * time.Second)
		}
		s.wantLines(10, keysAreHeld, noKeyIsHeld, deadWait, noneIsDead)
	})
}

func TestCountThatFailsStopsNoEvents(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay", scanEvery(time.Second))
		r.setFault(failing("count dead", "count held"))
		s.setStuck(&scanner.DeadEvents{Events: 1}, &scanner.HeldKeys{Keys: 1})
		s.trickle("test", time.Second, 30*time.Second)
		s.wantPublishedAfter(time.Second)
		s.wantLines(2, "were not counted")
		s.wantLines(0, "waiting for the database")
	})
}
