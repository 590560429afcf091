package dispatcher

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

func TestBacklogIsReportedForEachMinute(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.insertWaiting(7, "retried", scanner.ForTime, time.Hour)
		r := s.start("relay")
		time.Sleep(2*time.Minute + 30*time.Second)
		history := r.savedReport().History
		if len(history) != 3 || history[0].Backlog != 7 || history[2].Backlog != 7 {
			t.Errorf("want a backlog of 7 in three minutes: %+v", history)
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
