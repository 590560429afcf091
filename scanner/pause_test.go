package scanner

import (
	"slices"
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// resumeEvents polls once, and then moves the events whose pause has ended, as a relay does.
func (t *table) resumeEvents(s *Scanner) {
	t.tb.Helper()
	_, state := t.claimNew(s, plenty)
	for more := state.MayResume; more; {
		var err error
		if _, more, err = s.ResumeEvents(t.tb.Context()); err != nil {
			t.tb.Fatal(err)
		}
	}
}

func TestPauses(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	want := func(when string, sequences ...int64) {
		t.Helper()
		if got := table.publishAll(s); !slices.Equal(got, sequences) {
			t.Fatalf("%s: published %v, want %v", when, got, sequences)
		}
	}
	const enqueue = "select outbox.enqueue('t', 1, $1, '{}', ordering_key => $2)"
	table.exec("select outbox.pause('a', 'test')")
	table.exec(enqueue, "a", "key")
	table.exec(enqueue, "b", "key")
	table.exec(enqueue, "b", "")
	want("type a is paused", 3)
	table.exec("select outbox.pause(null, 'test')")
	table.exec(enqueue, "c", "")
	table.exec(enqueue, "b", "")
	table.insertDue(1)
	want("all is paused")
	table.exec("select outbox.resume(null, 'test')")
	table.resumeEvents(s)
	want("only type a is paused again", 4, 5, 6)
	table.exec("select outbox.resume('a', 'test')")
	s = table.scanner(defaults()) // which has never seen a pause
	table.resumeEvents(s)
	want("nothing is paused", 1, 2)
	if n := one[int](table, "select max(attempts) from outbox.events"); n != 1 {
		t.Errorf("an event took %d attempts", n)
	}
}

func TestPauseBetweenTwoPollsIsResumed(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insertDue(1)
	table.claimNew(s, plenty)
	table.claimNew(s, plenty) // searches from the start again, because the first poll has opened the connection
	table.exec("select outbox.pause(null, 'test')")
	if claim, _, err := s.ClaimDue(t.Context(), TimeLane, false, plenty); err != nil || len(claim.Events) > 0 {
		t.Fatal(claim.Events, err)
	}
	table.exec("select outbox.resume(null, 'test')")
	table.resumeEvents(s)
	if got := table.publishAll(s); len(got) != 1 {
		t.Errorf("published %v", got)
	}
}

func TestCrowdsWaitInTheirOwnLanes(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(200)
	table.publishAll(s)
	table.exec("select outbox.redeliver(array(select id from outbox.events), 'test')")
	table.insert(300, "bulk", "true", "ordering_key", "n")
	table.insertDue(5)
	table.insert(1, "ordering_key", "1") // has to wait for a bulk event
	table.insert(1, "bulk", "null")
	live, state := table.claimNew(s, plenty)
	if got := sequences(live.Events); !slices.Equal(got, []int64{507}) || !slices.Equal(state.DueLanes, []Lane{TimeLane, CapacityLane}) {
		t.Fatalf("claimed %v as new events, and the lanes %v are due", got, state.DueLanes)
	}
	for lane, want := range map[Lane]int{TimeLane: 5, CapacityLane: 500} {
		claim, _, err := s.ClaimDue(t.Context(), lane, false, plenty)
		if err != nil || len(claim.Events) != want {
			t.Fatalf("lane %s: %d events, %v; want %d", laneNames[lane], len(claim.Events), err, want)
		}
		table.mark(s, claim, event.Mark{Status: event.Published})
	}
	table.release(s, "1")
	if claim, _, err := s.ClaimDue(t.Context(), ClaimLane, false, plenty); err != nil || !slices.Equal(sequences(claim.Events), []int64{506}) {
		t.Errorf("claimed %v after the release, %v", sequences(claim.Events), err)
	}
}

// The events of a key are released into one lane. They give way only if all of them did before.
func TestLaneOfReleasedEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(2, "ordering_key", "n")
	first, _ := table.claimNew(s, plenty)
	table.insert(10, "ordering_key", "1", "bulk", "true")
	table.insert(10, "ordering_key", "2", "bulk", "n % 2 = 0")
	table.publishAll(s)
	table.mark(s, first, event.Mark{Status: event.Published})
	table.release(s, "1", "2")
	const lanes = "select string_agg(distinct ordering_key || ' ' || waits_for, ', ') from outbox.events where status = 'PENDING'"
	if got := one[string](table, lanes); got != "1 capacity, 2 claim" {
		t.Errorf("keys and lanes: %s", got)
	}
}
