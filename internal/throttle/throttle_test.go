package throttle

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestProblemIsLoggedOnceInEachInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for interval, want := range map[time.Duration]int{0: 10, 5 * time.Minute: 2, Once: 1} {
			problem := Throttle{Interval: interval}
			lines := 0
			for range 599 {
				if problem.Allow() {
					lines++
				}
				time.Sleep(time.Second)
			}
			if lasted, existed := problem.Reset(); lines != want || lasted != 599*time.Second || !existed {
				t.Errorf("interval %s: %d lines, want %d; Reset returned %s, %t", interval, lines, want, lasted, existed)
			}
			if _, exists := problem.Age(); exists || !problem.Allow() {
				t.Errorf("interval %s: Reset has not ended the problem", interval)
			}
		}
	})
}
