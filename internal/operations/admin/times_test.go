package admin

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// PostgreSQL accepts times that Go can't read or write as JSON, and that it can't even subtract from each other.
func TestExtremeTimesCanBeShown(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	pending, published := b.event("PENDING"), b.event("PUBLISHED")
	b.ordered("k", "FAILED")
	b.held("k")
	b.exec("insert into inbox values ('billing', $1)", published)
	for _, at := range []string{"294276-12-31", "4713-01-01 BC", "infinity", "-infinity"} {
		b.exec("update inbox set processed_at = $1::text::timestamptz", at)
		b.exec(`update events set created_at = t, available_at = t, due_at = t, held_at = t, claimed_at = t,
			claim_expires_at = t, first_published_at = t,
			published_at = case when id = $2 then t end, finished_at = case when id = $2 then t end
			from cast($1::text as timestamptz) t`, at, published)
		check := func(result any, err error) {
			t.Helper()
			if err == nil {
				_, err = json.Marshal(result)
			}
			if err != nil {
				t.Errorf("%s: %v", at, err)
			}
		}
		check(b.List(t.Context(), FilterParams{}, PageRequest{Limit: 10}))
		check(b.ListHeld(t.Context(), 10))
		check(b.Failures(t.Context(), 10))
		check(b.Preview(t.Context(), byIDs("redeliver", published)))
		check(b.Show(t.Context(), published, 0))
		check(ReadStatus(t.Context(), b.conn, b.schema))
		_, oldest, err := b.CountPrunable(t.Context(), time.Hour)
		check(oldest, err)
		d, err := b.Show(t.Context(), pending, 0)
		check(d, err)
		if err == nil && strings.Contains(d.WhatNext, "infinity") != (at == "infinity") {
			t.Errorf("%s: %s", at, d.WhatNext)
		}
	}
}
