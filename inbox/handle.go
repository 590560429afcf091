package inbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"time"

	"github.com/jackc/pgx/v5"
)

// errAbandoned means that the consumer no longer waits for a call of Handle.
var errAbandoned = errors.New("Handle ignores its context, and has not returned after Options.Timeout")

// callHandle calls Options.Handle with a copy of the message, so that a later attempt does not see what Handle has changed. Tables and
// arrays within headers are not copied. If Handle panics, callHandle returns an error with the stack.
//
// If Handle has not returned idleMargin after ctx is done, callHandle returns errAbandoned, and has closed the transaction's socket. The
// caller must not use tx after that, because Handle may still use it.
func (c *Consumer) callHandle(ctx context.Context, tx pgx.Tx, m *Message) error {
	message := *m
	message.Headers, message.Body = maps.Clone(m.Headers), bytes.Clone(m.Body)
	socket := tx.Conn().PgConn().Conn()
	result, abandoned := make(chan error), make(chan struct{})
	go func() {
		err := errors.New("Handle has called runtime.Goexit")
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
			}
			select {
			case result <- err:
			case <-abandoned:
				rollback(ctx, tx) // frees the connection's place in the pool
				c.abandoned.Add(-1)
			}
		}()
		err = c.opts.Handle(ctx, tx, &message)
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select { // a timer of its own, so that Handle has this time even if the process was suspended
	case err := <-result:
		return err
	case <-time.After(idleMargin - closeTimeout):
	}
	_ = socket.Close()
	select { // Handle returns now if it has only waited for the database
	case err := <-result:
		return err
	case <-time.After(closeTimeout):
	}
	c.opts.Logger.Error("Handle ignores its context and does not return; its transaction is rolled back", "event_id", m.EventID,
		"event_type", m.Type, "abandoned_calls", c.abandoned.Add(1))
	close(abandoned)
	return errAbandoned
}

// areAllWorkersAbandoned reports whether abandoned calls of Handle may hold all connections of the pool.
func (c *Consumer) areAllWorkersAbandoned() bool { return c.abandoned.Load() >= int64(c.opts.Workers) }
