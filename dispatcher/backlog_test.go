package dispatcher

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

func TestBacklogIsReportedForEachMinute(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.insertWaiting(7, "retried", scanner.ForTime, time.Hour)
		r := s.start("relay", scanEvery(5*time.Second))
		time.Sleep(2*time.Minute + 30*time.Second)
		history := r.savedReport().History
		if len(history) != 3 || history[0].Backlog != 7 || history[2].Backlog != 7 {
			t.Errorf("want a backlog of 7 in three minutes: %+v", history)
		}
	})
}

func TestBacklogIsCountedOnlyByAnOwnerThatHasSeenOne(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner", scanEvery(5*time.Second))
		standby := s.start("standby", scanEvery(5*time.Second))
		wantCounts := func(r *simulatedRelay, want int) {
			t.Helper()
			if n := r.statementsDuring(func() { time.Sleep(5 * time.Minute) })["count backlog"]; n != want {
				t.Errorf("the %s has counted %d times in five minutes, want %d", r.session.instance, n, want)
			}
		}
		s.insertWaiting(1, "scheduled", scanner.ForSchedule, time.Hour)
		wantCounts(owner, 0)
		s.insertWaiting(1, "retried", scanner.ForTime, time.Hour)
		wantCounts(standby, 0)
		wantCounts(owner, 5)
	})
}

func TestBacklogIsReportedWhileRabbitMQIsAway(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		r.broker.disconnect()
		time.Sleep(time.Minute)
		s.insert(7, "test")
		time.Sleep(2 * time.Minute)
		if report := r.savedReport(); lastMinute(&report).Backlog != 7 {
			t.Errorf("want a backlog of 7: %+v", report.History)
		}
	})
}

func TestIdleRelaysReportWhenAnotherStarts(t *testing.T) {
	simulate(t, func(s *simulation) {
		relays := []*simulatedRelay{s.start("owner"), s.start("standby")}
		time.Sleep(20 * time.Minute)
		s.start("new")
		for _, r := range relays {
			if period := r.savedReport().PeriodSeconds; period < 20*60 {
				t.Errorf("the %s has last reported %.0f s after its start", r.session.instance, period)
			}
		}
	})
}

func TestRelayThatStopsSavesItsLastCounts(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay")
		time.Sleep(10 * time.Minute)
		s.insert(3, "last")
		s.wantPublishedAfter(100 * time.Millisecond)
		r.stop()
		if report := r.savedReport(); report.Events != 3 {
			t.Errorf("the report lacks the last events: %+v", report)
		}
	})
}
