// Package throttle keeps a problem that lasts or repeats from flooding the log. It needs only the standard library.
package throttle

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// Once is the Interval of a problem that is logged only when it begins.
const Once time.Duration = math.MaxInt64

// maxNewCauses is the number of causes of one problem that are logged at once. Further ones wait for the interval.
const maxNewCauses = 8

// Throttle decides when to log one problem: when it begins, and then once in each interval. The zero value is ready to use. Any goroutine
// may call the methods.
type Throttle struct {
	Interval time.Duration // minimum time between two lines; 0 means a minute

	mu       sync.Mutex
	began    time.Time // first call of Allow after the last Reset; zero if there was none
	loggedAt time.Time // when Allow last returned true
	causes   []string  // those that AllowCause was called with after the last Reset
}

// Allow records that the problem exists, and reports whether to log it now.
func (t *Throttle) Allow() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.began.IsZero() {
		t.began = now
	} else if now.Sub(t.loggedAt) < cmp.Or(t.Interval, time.Minute) {
		return false
	}
	t.loggedAt = now
	return true
}

// AllowCause is like Allow, but also returns true for a cause that the problem has not had yet. The first error of an outage often says only
// that a connection has broken, and a later one says why it lasts.
func (t *Throttle) AllowCause(cause string) bool {
	isDue := t.Allow()
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.Contains(t.causes, cause) || len(t.causes) == maxNewCauses {
		return isDue
	}
	t.causes = append(t.causes, cause)
	return true
}

// AllowError is like AllowCause, for errors that may have no code.
func (t *Throttle) AllowError(err error) bool { return t.AllowCause(CauseOf(err)) }

// CauseOf returns the text of an error without its numbers, because ports and durations differ with each attempt.
func CauseOf(err error) string {
	return strings.Join(strings.FieldsFunc(err.Error(), unicode.IsDigit), "")
}

// Age returns the time since the problem began. exists is false if Allow was not called after the last Reset.
func (t *Throttle) Age() (age time.Duration, exists bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.age()
}

// Reset records that the problem is over, so that the next Allow returns true. It returns how long the problem lasted, and whether there
// was one. Do not call it if the problem may come and go many times a minute.
func (t *Throttle) Reset() (lasted time.Duration, existed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	lasted, existed = t.age()
	t.began = time.Time{}
	t.causes = nil
	return lasted, existed
}

func (t *Throttle) age() (time.Duration, bool) {
	if t.began.IsZero() {
		return 0, false
	}
	return time.Since(t.began), true
}
