package scanner

import (
	"context"
	"errors"
	"math"
	"testing"
)

// If only a few events fit the limit of bytes, later claims lock and measure few others.
func TestClaimsLookNoFurtherThanWhatFits(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(500)
	small := Limit{Events: 100, Bytes: 10} // only a few events fit
	first, _ := table.claimNew(s, small)
	const locked = `select count(*) from outbox.events where status = 'PENDING'
		and xmax::text = (select max(xmax::text::bigint)::text from outbox.events)`
	if n := one[int](table, locked); n != 100-len(first.Events) {
		t.Fatalf("the first claim locked %d events that it did not take, want the rest of its limit", n)
	}
	second, _ := table.claimNew(s, small)
	if n := one[int](table, locked); n > 2*len(first.Events)-len(second.Events) {
		t.Errorf("the second claim locked %d events that it did not take, after one that took %d", n, len(first.Events))
	}
	if claim, _ := table.claimNew(s, Limit{Events: 1, Bytes: 10}); !claim.More { // this claim does not change the candidate limit
		t.Error("one of many events was claimed, but More is false")
	}
	for want := 2 * len(second.Events); want < 300; want *= 2 { // the candidate limit doubles with each claim
		if claim, _ := table.claimNew(s, plenty); len(claim.Events) != min(want, one[int](table, `select count(*) from outbox.events`)) {
			t.Fatalf("claimed %d, want %d", len(claim.Events), want)
		}
	}
}

// Compressed events may take longer to measure than a claim may take. Then the next claim considers fewer.
func TestClaimThatRanOutOfTimeIsTriedWithFewer(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(80)
	limit := Limit{Events: 80, Bytes: plenty.Bytes}
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if _, _, err := s.ClaimNew(ctx, false, limit); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	if claim, _ := table.claimNew(s, limit); len(claim.Events) != 10 || !claim.More {
		t.Errorf("claimed %d, want an eighth of 80, and the others next", len(claim.Events))
	}
}

func TestCandidateLimit(t *testing.T) {
	t.Parallel()
	limit := newCandidateLimit()
	for i, step := range []struct {
		claimed, candidates int
		err                 error
		want                int
	}{
		{500, 500, nil, 500},
		{3, 500, nil, 6},
		{6, 6, nil, 12},
		{5, 5, nil, 12}, // there were only 5 events
		{12, 12, nil, 24},
		{0, 0, errors.New("refused"), 24},
		{0, 0, context.DeadlineExceeded, 3},
		{0, 0, context.DeadlineExceeded, 1},
		{0, 0, context.DeadlineExceeded, 1},
		{1, 1, nil, 2},
	} {
		limit.adjust(Limit{Events: min(500, limit.max)}, step.claimed, step.candidates, step.err)
		if got := min(500, limit.max); got != step.want {
			t.Errorf("step %d: at most %d events, want %d", i, got, step.want)
		}
	}
	for range 100 {
		limit.adjust(Limit{Events: limit.max}, limit.max, limit.max, nil)
	}
	if limit.max != math.MaxInt32 {
		t.Errorf("at most %d events after a hundred full claims", limit.max)
	}
}
