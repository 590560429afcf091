package periodic

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowJobDelaysNoOtherAndIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Millisecond)
		defer cancel()
		var slow, quick int
		Run(ctx,
			Every(time.Second, func(context.Context) { time.Sleep(time.Hour); slow++ }),
			Every(time.Second, func(context.Context) { time.Sleep(time.Second / 2); quick++ }))
		if slow != 1 || quick != 60 {
			t.Errorf("the slow job ended %d times and the quick one %d times, want 1 and 60", slow, quick)
		}
	})
}

func TestJobChoosesItsWaitAndCanBeWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		wake := make(chan struct{})
		time.AfterFunc(15*time.Second, func() { wake <- struct{}{} })
		began := time.Now()
		var calls []float64
		Run(ctx, Job{Delay: time.Second, Wake: wake, Run: func(context.Context) time.Duration {
			calls = append(calls, time.Since(began).Seconds())
			return 10 * time.Second
		}})
		if want := []float64{1, 11, 15, 25}; !slices.Equal(calls, want) {
			t.Errorf("called after %v seconds, want %v", calls, want)
		}
	})
}
