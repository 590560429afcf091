package stats

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestQuantilesAreOffByFivePercentAtMost(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, longest := range []time.Duration{10 * time.Microsecond, time.Millisecond, 2 * time.Second, 1000 * time.Hour} {
		var l lagHistogram
		var all []time.Duration
		for range 10_000 {
			lag := time.Duration(random.Int64N(int64(longest)))
			l.add(lag)
			all = append(all, lag)
		}
		slices.Sort(all)
		for _, q := range []float64{0.01, 0.5, 0.99, 1} {
			want := all[int(q*float64(len(all)))-1]
			if got := l.quantile(q); got < want-want/20-time.Microsecond || got > want+want/20+time.Microsecond {
				t.Errorf("up to %s: quantile %v is %s, want %s", longest, q, got, want)
			}
		}
	}
	var l lagHistogram
	if l.quantile(0.99) != 0 {
		t.Error("an empty histogram has a quantile")
	}
	l.add(-time.Second) // because a clock was set back
	l.add(1 << 62)
	if got := l.quantile(0.1); got > time.Microsecond {
		t.Errorf("%s", got)
	}
	if got := l.quantile(1); got < 1<<61 {
		t.Errorf("%s", got)
	}
}
