// Package throttle keeps a problem that lasts or repeats from flooding the log. The relay has a larger package of this name, which this
// module must not import.
package throttle

import (
	"sync"
	"time"
)

// Throttle allows one log line a minute. The zero value is ready to use.
type Throttle struct {
	mu       sync.Mutex
	loggedAt time.Time // when Allow last returned true
}

// Allow reports whether to log the problem now. Any goroutine may call it.
func (t *Throttle) Allow() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.loggedAt) < time.Minute {
		return false
	}
	t.loggedAt = time.Now()
	return true
}
