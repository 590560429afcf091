// Package chans contains the operations on channels with which goroutines wake and wait for each other.
package chans

import (
	"context"
	"time"
)

// Signal sends a value to a channel of capacity 1, unless it already contains one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Received reports whether a channel is closed or has a value, which it takes.
func Received(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Sleep waits for a duration, or until ctx is done or a value comes from wake, which may be nil. It returns false if ctx is done.
func Sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
