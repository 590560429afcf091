package dispatcher

import (
	"strings"
	"testing"
	"time"
)

func TestEventsWithTheSameCauseShareALogLine(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("bad", returned)
	o.insert(300, "bad")
	o.insert(300, "late", "created_at", "now() - interval '1 hour'", "available_at", "now() - interval '1 hour'")
	r := o.start()
	o.await(600, "status in ('DEAD', 'PUBLISHED')")
	r.stop()
	for _, message := range []string{"event failed, will be retried", "event is DEAD", "events were late"} {
		if n := strings.Count(o.log.String(), message); n == 0 || n > 20 {
			t.Errorf("%d lines say %q", n, message)
		}
	}
}

func TestLogDoesNotCountTriesAsEvents(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.start("relay").broker.answerType("full", nacked)
		s.insert(1, "full")
		time.Sleep(90 * time.Second)
		if lines := s.lines("a queue rejects messages"); len(lines) != 2 || !strings.Contains(lines[1], " failures=60 ") {
			t.Errorf("got %q, want a second line with the 60 tries of a minute", lines)
		}
	})
}

func TestEventsThatPileUpInAnOutageDoNotBlameABacklog(t *testing.T) {
	for cause, fail := range map[string]func(*simulatedRelay){
		"start":     func(owner *simulatedRelay) { owner.setFault(failing()) },
		"reconnect": func(owner *simulatedRelay) { time.AfterFunc(time.Second, owner.broker.disconnect()) },
	} {
		simulate(t, func(s *simulation) {
			owner := s.start("owner")
			s.start("standby")
			fail(owner)
			s.insert(1000, "test")
			s.wantPublishedAfter(10 * time.Second)
			if n := s.count(func(row *fakeRow) bool { return row.wake == "backlog" }); n > 0 || len(s.lines("cause="+cause)) == 0 {
				t.Errorf("%s: %d events blame a backlog", cause, n)
			}
		})
	}
}

func TestOnlyAnOwnerThatHasNotGivenUpIsLoggedAsFailed(t *testing.T) {
	simulate(t, func(s *simulation) {
		first := s.start("first")
		second := s.start("second")
		first.stop()
		time.Sleep(time.Second)
		s.start("third")
		second.setFault(failing())
		s.insert(1, "test")
		s.wantPublishedAfter(3 * time.Second)
		s.wantLines(1, ownerHasFailed, ownerHasFailed+" relay=third previous_owner=second")
	})
}

func TestEventsDoNotWaitForTheCauseOfATakeover(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		standby := s.start("standby")
		standby.setFault(slow(time.Hour, "is connected"))
		owner.setFault(failing())
		s.insert(1, "test")
		for len(s.lines(`msg="this relay owns the outbox" relay=standby`)) == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		s.wantPublishedAfter(100 * time.Millisecond)
		s.wantLines(0, ownerHasFailed)
		time.Sleep(ownerTimeout)
		s.wantLines(1, ownerHasFailed, "its heartbeat has stopped")
	})
}

const ownerHasFailed = `level=WARN msg="the owner of the outbox has failed: this relay takes over"`

func TestLogSaysWhenProblemsAreOver(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.broker.answerType("unbound", returned)
	o.insert(1, "unbound")
	o.insert(1, "stuck")
	unlock := o.lock("event_type = 'stuck'")
	r := o.start(func(s *settings) { s.Policy.MaxAttempts, s.Policy.BackoffMax = 1_000_000, 100*time.Millisecond })
	o.awaitLog("event failed, will be retried")
	o.awaitLog("the database refuses an event")
	o.broker.answerType("another", returned)
	unlock()
	o.awaitFinished()
	r.awaitIdle(t)
	o.insertSilently(1, "silent")
	r.SetScanInterval(100 * time.Millisecond)
	o.awaitLog("the scan found events without a notification")
	r.SetScanInterval(time.Hour) // the relay has to wake up for the log alone
	o.insert(1, "notified")
	o.awaitLog(`retries of this event type succeed now" event_type=unbound`)
	o.awaitLog("the database no longer refuses events")
	o.awaitLog("notifications arrive again")
}

func TestEventThatWasClaimedAgainIsNotCountedAsPublished(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	confirm := o.broker.delayType(t.Context(), "slow")
	o.insert(3, "slow")
	r := o.start()
	o.awaitSent(3, "slow")
	o.exec("update outbox.events set claim_id = gen_random_uuid() where sequence = 1")
	confirm()
	o.awaitLog("claims lost")
	r.stop()
	if m := r.opts.Metrics; value(m.Published) != 2 || value(m.ClaimsLost) != 1 {
		t.Errorf("%v events count as published, and %v as lost; want 2 and 1", value(m.Published), value(m.ClaimsLost))
	}
}

func TestOwnerPrunesAndSavesItsReport(t *testing.T) {
	t.Parallel()
	o := newOutbox(t)
	o.insert(5, "old", "status", "'PUBLISHED'", "published_at", "now() - interval '1 year'")
	o.insert(2, "new")
	o.start()
	o.await(0, "event_type = 'old'")
	o.await(2, "exists (select from outbox.relays)")
}
