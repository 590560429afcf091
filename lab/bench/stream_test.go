package main

import (
	"reflect"
	"testing"
	"time"
)

func TestMissingEventsCountAsLate(t *testing.T) {
	const ms = time.Millisecond
	inserted := []time.Duration{1 * ms, 2 * ms, 0, 4 * ms}
	arrived := []time.Duration{3 * ms, 12 * ms, 0, 0}
	got := summarizeStream(inserted, arrived, 10*ms, 20*ms)
	if want := (streamResult{lags: []float64{2, 10, 16}, behind: 2, missing: 1}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}
