package periodic

import (
	"context"
	"slices"
	"sync/atomic"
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

func TestJobsTakeTurnsAtAClosedGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gate Gate
		gate.SetOpen(false)
		var calls [3]atomic.Int32
		var jobs []Job
		for i := range calls {
			job := Every(time.Duration(i+1)*time.Second, func(context.Context) { calls[i].Add(1) })
			job.Gate = &gate
			jobs = append(jobs, job)
		}
		jobs[2].HasWork = func() bool { return calls[2].Load()%10 != 0 } // each turn takes ten calls
		go Run(t.Context(), jobs...)
		expect := func(want ...int32) {
			t.Helper()
			synctest.Wait()
			if got := []int32{calls[0].Load(), calls[1].Load(), calls[2].Load()}; !slices.Equal(got, want) {
				t.Errorf("calls: %v, want %v", got, want)
			}
		}
		time.Sleep(time.Hour)
		for range 6 {
			gate.AdmitOne()
			time.Sleep(time.Hour)
		}
		expect(2, 2, 20)
		gate.SetOpen(true)
		expect(3, 3, 21)
	})
}
