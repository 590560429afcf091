package config

import (
	"bytes"
	"io"
	"sync"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

const (
	// maxBufferSize is the maximum number of bytes that are buffered while the log can't be written. Further lines are dropped.
	maxBufferSize = 1 << 20
	// closeTimeout is the maximum time that Close waits until the buffer is written.
	closeTimeout = time.Second
)

// LogWriter buffers log lines and writes them in a goroutine of its own. So a pipe that nobody reads, a full disk or a stopped terminal
// can't block the relay. Close ends the goroutine.
type LogWriter struct {
	out        io.Writer
	wake       chan struct{}   // receives a value when there are lines to write, and after Close
	done       chan struct{}   // closed when the goroutine has ended
	reportLost func(lines int) // called with the number of dropped lines, after the log can be written again

	mu     sync.Mutex
	buffer []byte // lines that are not written yet
	lost   int    // number of lines that were dropped since the goroutine last emptied the buffer
	closed bool
}

// NewLogWriter returns a LogWriter that writes to out, and starts its goroutine. When lines can be written again after some were dropped,
// the goroutine calls reportLost with the number of dropped lines. reportLost may write to the same log.
func NewLogWriter(out io.Writer, reportLost func(lines int)) *LogWriter {
	w := &LogWriter{out: out, reportLost: reportLost, wake: make(chan struct{}, 1), done: make(chan struct{})}
	go w.run()
	return w
}

// Write buffers one line, or drops it if the buffer is full. It never blocks or fails.
func (w *LogWriter) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.buffer)+len(line) > maxBufferSize {
		w.lost++
	} else {
		w.buffer = append(w.buffer, line...)
	}
	chans.Signal(w.wake)
	return len(line), nil
}

// Close writes the remaining lines, and gives up after closeTimeout if nobody reads them.
func (w *LogWriter) Close() {
	w.mu.Lock()
	w.closed = true
	chans.Signal(w.wake)
	w.mu.Unlock()
	select {
	case <-w.done:
	case <-time.After(closeTimeout):
	}
}

// run writes the buffered lines until the LogWriter is closed and its buffer is empty.
func (w *LogWriter) run() {
	defer close(w.done)
	var lines []byte
	lost := 0
	for range w.wake {
		w.mu.Lock()
		lines, w.buffer = w.buffer, lines[:0]
		lost += w.lost
		w.lost = 0
		closed := w.closed
		w.mu.Unlock()
		if len(lines) > 0 {
			if n, err := w.out.Write(lines); err != nil {
				lost += bytes.Count(lines[n:], []byte("\n"))
			} else if lost > 0 {
				w.reportLost(lost)
				lost = 0
				chans.Signal(w.wake)
				continue // even after Close, to write the line that reportLost has logged
			}
		}
		if closed {
			return
		}
	}
}
