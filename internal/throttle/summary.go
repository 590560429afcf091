package throttle

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

const (
	// maxCauses is the maximum number of causes with a log line of their own. Beyond that, events with the same message are counted together.
	maxCauses = 20
	// quietTime is how long a problem must not have occurred before it is logged as over. So one that comes and goes has few lines.
	quietTime = 5 * time.Second
	// forgetAfter is the time without events after which a cause no longer counts towards maxCauses.
	forgetAfter = time.Hour
)

// Summary limits the number of log lines about events that fail or are late, because there may be thousands of them. For each cause it
// logs one line at once, and then at most one a minute, with the number of events since the last line. At the level debug it also logs
// every call of CountEvents and CountFailure. Any goroutine may call its methods.
type Summary struct {
	Logger *slog.Logger

	mu     sync.Mutex
	causes map[causeID]*causeCount
}

// Cause says which events with the same message are logged together.
type Cause struct {
	Detail string // such as the error

	// If Subject is not empty, the events show a problem that lasts until Resolve is called with this Subject. Its lines are only logged at the
	// moment of an event, because later they may no longer be true.
	Subject string
}

type causeID struct{ message, detail string }

// causeCount contains the number of events with one cause since the last log line about them, and describes the latest event.
type causeCount struct {
	level    slog.Level
	throttle Throttle
	countKey string // the log key of count
	count    int

	subject string
	example []any // log keys and values
	lastAt  time.Time
	isNew   bool   // whether it came after the last Flush
	logOver func() // nil unless the problem was resolved after it
}

// CountEvents counts events that the next Flush may log. keysAndValues are log keys and values that describe the latest of the events.
func (s *Summary) CountEvents(level slog.Level, message string, cause Cause, events int, keysAndValues ...any) {
	s.add(level, message, cause, "events", events, keysAndValues)
}

// CountFailure is like CountEvents for one failure of an event that is tried again. The same event may be counted many times, so the number
// has the log key "failures".
func (s *Summary) CountFailure(level slog.Level, message string, cause Cause, keysAndValues ...any) {
	s.add(level, message, cause, "failures", 1, keysAndValues)
}

func (s *Summary) add(level slog.Level, message string, cause Cause, countKey string, count int, keysAndValues []any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := causeID{message, cause.Detail}
	if s.causes[id] == nil && len(s.causes) >= maxCauses {
		id.detail = ""
	}
	if s.causes == nil {
		s.causes = map[causeID]*causeCount{}
	}
	if s.causes[id] == nil {
		s.causes[id] = &causeCount{level: level, countKey: countKey}
	}
	c := s.causes[id]
	c.count += count
	c.subject, c.example, c.lastAt, c.isNew, c.logOver = cause.Subject, keysAndValues, time.Now(), true, nil
	s.Logger.Debug(message, append([]any{countKey, count}, keysAndValues...)...)
}

// Resolve records a sign that the problems of a subject are over. Unless they occur again soon, Flush logs message at the level info.
func (s *Summary) Resolve(subject, message string, keysAndValues ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.causes {
		if c.subject == subject && c.logOver == nil {
			c.logOver = func() { s.Logger.Info(message, keysAndValues...) }
		}
	}
}

// Flush logs the lines that are due. Call it after each count and after Resolve, at regular intervals, and at the time that it returns,
// unless that is zero.
func (s *Summary) Flush() (next time.Time) { return s.flush(false) }

// FlushAll is like Flush, but does not wait for the end of a minute. Call it before the program ends.
func (s *Summary) FlushAll() { s.flush(true) }

func (s *Summary) flush(all bool) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, c := range s.causes {
		age := time.Since(c.lastAt)
		if c.count > 0 && (c.subject == "" || c.isNew) && (c.throttle.Allow() || all) {
			keysAndValues := append([]any{c.countKey, c.count}, c.example...)
			if age >= time.Second {
				keysAndValues = append(keysAndValues, "ago", age.Round(time.Second))
			}
			s.Logger.Log(context.Background(), c.level, id.message, keysAndValues...)
			c.count = 0
		}
		c.isNew = false
		switch overAt := c.lastAt.Add(quietTime); {
		case c.logOver != nil && age >= quietTime:
			c.logOver()
			delete(s.causes, id)
		case c.logOver != nil && (next.IsZero() || overAt.Before(next)):
			next = overAt
		case age >= forgetAfter:
			delete(s.causes, id)
		}
	}
	return next
}
