package scanner

import (
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

func TestWaitingEventsAreMadeDueOnceAndKeepTheirDestination(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(3)
	claim, _ := table.claimNew(s, plenty)
	const destination = "x/y z"
	table.mark(s, claim, event.Mark{Status: event.Pending, Delay: time.Hour, Verdict: event.Nacked, Destination: destination})
	for _, want := range []int{2, 1, 0} {
		if n, err := s.RetryWaiting(t.Context(), event.WaitingFilter{Destination: destination, Limit: 2}); n != want || err != nil {
			t.Fatalf("%d made due, want %d: %v", n, want, err)
		}
	}
	table.claimNew(s, plenty) // as in a poll
	claim, _, err := s.ClaimDue(t.Context(), DestinationLane, false, plenty)
	if len(claim.Events) != 3 || err != nil {
		t.Fatalf("%d claimed: %v", len(claim.Events), err)
	}
	for _, e := range claim.Events {
		if e.WaitedFor != destination {
			t.Errorf("the event waited for %q", e.WaitedFor)
		}
	}
}

func TestOldestWaitingEventDoesNotGetEveryRetry(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	var newest Claim
	for i, delay := range []time.Duration{2 * time.Hour, time.Hour} {
		table.insert([]int{600, 1}[i])
		newest, _ = table.claimNew(s, plenty)
		table.mark(s, newest, event.Mark{Status: event.Pending, Delay: delay, Verdict: event.Nacked, Destination: "x/*"})
	}
	if _, err := s.RetryWaiting(t.Context(), event.WaitingFilter{Destination: "x/*", Limit: 1}); err != nil {
		t.Fatal(err)
	}
	table.claimNew(s, plenty) // as in a poll
	claim, _, err := s.ClaimDue(t.Context(), DestinationLane, false, plenty)
	if err != nil || len(claim.Events) != 1 || claim.Events[0].ID != newest.Events[0].ID {
		t.Fatal(claim.Events, err)
	}
}
