package dispatcher

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/throttle"
	"github.com/outbox-relay/outbox-relay/sql"
)

// The wait after a failed statement is as long as the outage has lasted, within these limits. So the relay works again within a second
// after the database does.
const (
	minOutageWait = 50 * time.Millisecond
	maxOutageWait = 800 * time.Millisecond
)

// outage logs when statements begin to fail, once a minute while they do, when their error has a new cause, and when they work again. Only
// one goroutine at a time calls wait and end.
type outage struct {
	log      *slog.Logger
	throttle throttle.Throttle
	lastErr  atomic.Pointer[error]
}

// wait records a failure, and waits until it is time to try again. It returns false if ctx is done.
func (o *outage) wait(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return false
	}
	o.lastErr.Store(&err)
	downFor, wasDown := o.throttle.Age()
	switch {
	case !o.throttle.AllowCause(causeOf(err)):
	case wasDown:
		o.log.Warn("still waiting for the database", "error", err, "down_for", downFor.Round(time.Second))
	default:
		o.log.Warn("waiting for the database", "error", err)
	}
	wait := min(max(downFor, minOutageWait), maxOutageWait)
	return chans.Sleep(ctx, wait-rand.N(wait/2), nil) // random, so that many outboxes do not try at the same moment
}

// causeOf returns a text that is the same for errors with the same cause, whichever statement has failed.
func causeOf(err error) string {
	code := sql.ErrorCode(err)
	if connectErr, ok := errors.AsType[*pgconn.ConnectError](err); ok && code == "" { // such as an expired certificate
		return throttle.CauseOf(connectErr)
	}
	return code
}

// end records that the database works.
func (o *outage) end() {
	if o.lastErr.Swap(nil) != nil {
		downFor, _ := o.throttle.Reset()
		o.log.Info("database works again", "down_for", downFor.Round(time.Millisecond))
	}
}

// duration returns how long the outage has lasted, or 0 if there is none. Any goroutine may call it.
func (o *outage) duration() time.Duration {
	downFor, _ := o.throttle.Age()
	return downFor
}

// err returns the last error during an outage, and otherwise nil. Any goroutine may call it.
func (o *outage) err() error {
	if err := o.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}
