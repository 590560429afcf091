package dispatch

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// maxCauses is the maximum number of causes with a log line of their own. Beyond that, events with the same message are counted together.
const maxCauses = 20

// limitedLog limits the number of log lines about events that fail or are late, because there may be thousands of them. For each cause it
// logs one line at once, and then one line a minute with the number of events since the last line. At the level debug it also logs every
// call of countEvents. Any goroutine may call its methods.
type limitedLog struct {
	log *slog.Logger

	mu     sync.Mutex
	causes map[cause]*causeCount
}

// cause identifies events that are logged together: the log message, and a detail such as the error.
type cause struct{ message, detail string }

// causeCount contains the number of events with one cause since the last log line about them, and describes the latest event.
type causeCount struct {
	level     slog.Level
	loggedAt  time.Time // when the last line was logged
	events    int       // number of events since that line
	example   []any     // log keys and values that describe the latest event
	exampleAt time.Time // when the latest event was counted
}

// countEvents counts events that have to be logged. Events with the same message and detail are counted together, and flush logs one line
// for them. keysAndValues are log keys and values that describe the latest of the events.
func (l *limitedLog) countEvents(level slog.Level, message, detail string, events int, keysAndValues ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := cause{message, detail}
	if l.causes[key] == nil && len(l.causes) >= maxCauses {
		key.detail = ""
	}
	c := l.causes[key]
	if c == nil {
		c = &causeCount{level: level}
		if l.causes == nil {
			l.causes = map[cause]*causeCount{}
		}
		l.causes[key] = c
	}
	c.events += events
	c.example, c.exampleAt = keysAndValues, time.Now()
	l.log.Debug(message, append([]any{"events", events}, keysAndValues...)...)
}

// flush logs one line for each cause that has new events, unless its last line was logged less than interval ago. It removes causes without
// new events.
func (l *limitedLog) flush(interval time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, c := range l.causes {
		switch {
		case time.Since(c.loggedAt) < interval:
		case c.events == 0:
			delete(l.causes, key)
		default:
			keysAndValues := append([]any{"events", c.events}, c.example...)
			if ago := time.Since(c.exampleAt).Round(time.Second); ago > 0 {
				keysAndValues = append(keysAndValues, "ago", ago)
			}
			l.log.Log(context.Background(), c.level, key.message, keysAndValues...)
			c.loggedAt, c.events, c.example = time.Now(), 0, nil
		}
	}
}
