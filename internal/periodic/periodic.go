// Package periodic runs jobs at intervals.
package periodic

import (
	"context"
	"sync"
	"time"
)

// Job is work that is repeated.
type Job struct {
	// Run does the work once, and returns the time to wait before the next call. It handles its own errors, and must return soon after ctx
	// is done. Calls do not overlap.
	Run func(ctx context.Context) (wait time.Duration)

	Delay time.Duration   // time before the first call; 0 means at once
	Wake  <-chan struct{} // a value from this channel ends the wait early; may be nil
}

// Every returns a job that calls run after each interval. The interval counts from the start of the previous call.
func Every(interval time.Duration, run func(context.Context)) Job {
	return Job{Delay: interval, Run: func(ctx context.Context) time.Duration {
		began := time.Now()
		run(ctx)
		return interval - time.Since(began)
	}}
}

// EachSecond returns a job that calls run at each full second, so that many such jobs wake the process only once.
func EachSecond(run func(context.Context)) Job {
	return Job{Delay: time.Second, Run: func(ctx context.Context) time.Duration {
		run(ctx)
		return time.Second - time.Duration(time.Now().Nanosecond())
	}}
}

// Run repeats the jobs until ctx is done, and returns when all have ended. Each job has a goroutine, so a slow one delays no other.
func Run(ctx context.Context, jobs ...Job) {
	var goroutines sync.WaitGroup
	for _, job := range jobs {
		goroutines.Go(func() { job.repeat(ctx) })
	}
	goroutines.Wait()
}

func (j Job) repeat(ctx context.Context) {
	timer := time.NewTimer(j.Delay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-j.Wake:
		}
		if ctx.Err() != nil {
			return
		}
		timer.Reset(j.Run(ctx))
	}
}
