package throttle

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// maxCauses is the maximum number of causes with a log line of their own. Beyond that, events with the same message are counted together.
const maxCauses = 20

// Summary limits the number of log lines about events that fail or are late, because there may be thousands of them. For each cause it
// logs one line at once, and then one line a minute with the number of events since the last line. At the level debug it also logs every
// call of CountEvents. Any goroutine may call its methods.
type Summary struct {
	Logger *slog.Logger

	mu     sync.Mutex
	causes map[cause]*causeCount
}

// cause identifies events that are logged together: the log message, and a detail such as the error.
type cause struct{ message, detail string }

// causeCount contains the number of events with one cause since the last log line about them, and describes the latest event.
type causeCount struct {
	level     slog.Level
	throttle  Throttle
	events    int       // number of events since the last line
	example   []any     // log keys and values that describe the latest event
	exampleAt time.Time // when the latest event was counted
}

// CountEvents counts events that have to be logged. Events with the same message and detail are counted together, and Flush logs one line
// for them. keysAndValues are log keys and values that describe the latest of the events.
func (s *Summary) CountEvents(level slog.Level, message, detail string, events int, keysAndValues ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := cause{message, detail}
	if s.causes[key] == nil && len(s.causes) >= maxCauses {
		key.detail = ""
	}
	c := s.causes[key]
	if c == nil {
		c = &causeCount{level: level}
		if s.causes == nil {
			s.causes = map[cause]*causeCount{}
		}
		s.causes[key] = c
	}
	c.events += events
	c.example, c.exampleAt = keysAndValues, time.Now()
	s.Logger.Debug(message, append([]any{"events", events}, keysAndValues...)...)
}

// Flush logs one line for each cause that has new events, unless its last line is less than a minute old. It removes causes without new
// events. Call it after CountEvents, and at regular intervals.
func (s *Summary) Flush() { s.flush(false) }

// FlushAll logs one line for each cause that has new events. Call it before the program ends.
func (s *Summary) FlushAll() { s.flush(true) }

func (s *Summary) flush(all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, c := range s.causes {
		switch {
		case !c.throttle.Allow() && !all:
		case c.events == 0:
			delete(s.causes, key)
		default:
			keysAndValues := append([]any{"events", c.events}, c.example...)
			if ago := time.Since(c.exampleAt).Round(time.Second); ago > 0 {
				keysAndValues = append(keysAndValues, "ago", ago)
			}
			s.Logger.Log(context.Background(), c.level, key.message, keysAndValues...)
			c.events, c.example = 0, nil
		}
	}
}
