package scanner

import (
	"strconv"
	"testing"
)

// BenchmarkClaimAndMark claims events and marks them as PUBLISHED: one at a time as after a notification, and in batches.
func BenchmarkClaimAndMark(b *testing.B) {
	for _, size := range []int{1, 500} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			table := newTable(b)
			o := table.own()
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				table.insert(size)
				b.StartTimer()
				if claim := o.claim(nil); len(claim.Events) != size || len(o.mark(claim, published)) > 0 {
					b.Fatalf("not all of %d events were published", size)
				}
			}
		})
	}
}
