package scanner

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/event"
)

// BenchmarkClaimOne claims a single event, as after a notification.
func BenchmarkClaimOne(b *testing.B) {
	table := newTable(b)
	s := table.scanner(defaults())
	table.claimNew(s, plenty)
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		table.insert(1)
		b.StartTimer()
		claim, _, err := s.ClaimNew(b.Context(), false, plenty)
		if err != nil || len(claim.Events) != 1 {
			b.Fatal(len(claim.Events), err)
		}
		b.StopTimer()
		table.mark(s, claim, event.Mark{Status: event.Published})
		b.StartTimer()
	}
}

const benchBatch = 500

// BenchmarkClaimBatch claims and decodes a batch of events. One event is one operation.
func BenchmarkClaimBatch(b *testing.B) {
	table := newTable(b)
	s := table.scanner(defaults())
	table.insert(b.N + benchBatch)
	b.ReportAllocs()
	b.ResetTimer()
	for claimed := 0; claimed < b.N; {
		claim, _ := table.claimNew(s, Limit{Events: benchBatch, Bytes: plenty.Bytes})
		claimed += len(claim.Events)
		b.StopTimer() // mark the events, because the next claim would read their index entries again
		table.mark(s, claim, event.Mark{Status: event.Published})
		b.StartTimer()
	}
}

// BenchmarkMark marks events as PUBLISHED. One event is one operation.
func BenchmarkMark(b *testing.B) {
	for name, size := range map[string]int{"one": 1, "batch": benchBatch} {
		b.Run(name, func(b *testing.B) {
			table := newTable(b)
			s := table.scanner(defaults())
			table.insert(b.N)
			var all []event.Mark
			for len(all) < b.N {
				claim, _ := table.claimNew(s, plenty)
				for _, e := range claim.Events {
					all = append(all, event.Mark{ID: e.ID, ClaimID: claim.ID, Status: event.Published})
				}
			}
			b.ReportAllocs()
			b.ResetTimer()
			for len(all) > 0 {
				n := min(size, len(all))
				if lost, err := s.Mark(b.Context(), all[:n]); err != nil || len(lost) > 0 {
					b.Fatal(lost, err)
				}
				all = all[n:]
			}
		})
	}
}
