package scanner

import "testing"

func (t *table) claimNotified(s *Scanner) Claim {
	t.tb.Helper()
	claim, err := s.ClaimNotified(t.tb.Context(), Limit{Events: 100, Bytes: 1000})
	if err != nil {
		t.tb.Fatal(err)
	}
	return claim
}

func TestClaimNotifiedTakesOnlyAFewOrdinaryEvents(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.exec("alter table outbox.events disable trigger events_schedule")
	for _, test := range []struct {
		name, pause string
		events      int
		columns     []string
		want        int
	}{
		{"ordinary", "'other'", 3, []string{"ordering_key", "nullif(n, 1)"}, 3},
		{"many", "'other'", maxNotified, nil, 0},
		{"one key", "'other'", 2, []string{"ordering_key", "'a'"}, 0},
		{"early", "'other'", 1, []string{"available_at", "now() + interval '1 hour'"}, 0},
		{"large", "'other'", 2, []string{"headers", "jsonb_build_object('a', repeat('x', 600))"}, 0},
		{"paused type", "'test.event'", 1, nil, 0},
		{"paused outbox", "null", 1, nil, 0},
	} {
		table.exec("truncate outbox.events, outbox.pauses; select outbox.pause(" + test.pause + ", 'test')")
		table.insert(test.events, test.columns...)
		if got := len(table.claimNotified(s).Events); got != test.want {
			t.Errorf("%s: claimed %d events, want %d", test.name, got, test.want)
		}
	}
}
