package scanner

import "testing"

// An event commits below the frontier, and cancel locks it before the one claim that searches there.
func TestEventSkippedDuringACancelIsFoundAfterTheRollback(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s, producer := table.scanner(defaults()), table.connect()
	for _, step := range []struct {
		statements            string
		hasSkipped, mustClaim bool
	}{
		{`begin; select outbox.enqueue('a', '1', 'e', '{}', available_at => now() + interval '1 day');
			update outbox.events set waits_for = 'relay'`, false, false}, // as if it were due in a moment
		{"commit; begin; select outbox.cancel(id) from outbox.events", true, false},
		{"rollback", true, true},
	} {
		if _, err := producer.Exec(t.Context(), step.statements); err != nil {
			t.Fatal(err)
		}
		if !step.mustClaim {
			table.eventually("the frontier is above the event", func() bool {
				table.claimNew(s, plenty)
				return s.isFrontierValid() && s.frontier.nextSequence > 1
			})
		}
		got, err := s.TakeOver(t.Context(), true)
		if err != nil || got.HasClaims || got.HasSkipped != step.hasSkipped || got.MustClaim != step.mustClaim {
			t.Fatalf("after %s: %+v, %v", step.statements, got, err)
		}
	}
	table.claimNew(s, plenty)
	if got := one[string](table, "select waits_for from outbox.events"); got != "schedule" {
		t.Errorf("no claim has found the event: it waits for %s", got)
	}
}
