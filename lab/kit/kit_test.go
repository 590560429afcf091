package kit

import "testing"

func TestPercentile(t *testing.T) {
	var descending []float64
	for n := 200; n > 0; n-- {
		descending = append(descending, float64(n))
	}
	for p, want := range map[float64]float64{0: 1, 50: 100.5, 99: 199, 100: 200} {
		if got := Percentile(descending, p); got != want {
			t.Errorf("percentile %v of 1 to 200 is %v, want %v", p, got, want)
		}
	}
	if Percentile(descending[:0], 50) != 0 || Percentile(descending[:1], 50) != 200 {
		t.Error("wrong for no value, or for one")
	}
}
