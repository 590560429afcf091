package throttle

import (
	"fmt"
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

func TestChangingErrorsDoNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for causes, want := range map[int]int{1: 1, 2: 2, 26: maxNewCauses} {
			var problem Throttle
			lines := 0
			for i := range 100 {
				if problem.AllowError(fmt.Errorf("port %d: cause %c", i, 'a'+i%causes)) {
					lines++
				}
			}
			if lines != want {
				t.Errorf("%d causes: %d lines, want %d", causes, lines, want)
			}
		}
	})
}
