// Package throttle keeps a problem that lasts or repeats from flooding the log. The relay has a larger package of this name, which this
// module must not import.
package throttle

import (
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// maxCauses is the number of causes of one problem that are logged in a minute.
const maxCauses = 8

// Throttle allows one log line a minute for each cause of a problem. The zero value is ready to use. Any goroutine may
// call the methods.
type Throttle struct {
	mu     sync.Mutex
	began  time.Time // when the first of causes was logged
	causes []string
}

// Allow reports whether to log the problem now.
func (t *Throttle) Allow() bool { return t.allowCause("") }

// AllowError is like Allow, but also returns true for a new error. The first error of an outage often says only that a
// connection has broken, and a later one says why it lasts. Numbers are ignored, because ports differ with each attempt.
func (t *Throttle) AllowError(err error) bool {
	return t.allowCause(strings.Join(strings.FieldsFunc(err.Error(), unicode.IsDigit), ""))
}

func (t *Throttle) allowCause(cause string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.began) >= time.Minute {
		t.began, t.causes = time.Now(), nil
	}
	if slices.Contains(t.causes, cause) || len(t.causes) == maxCauses {
		return false
	}
	t.causes = append(t.causes, cause)
	return true
}
