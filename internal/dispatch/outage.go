package dispatch

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/outbox-relay/outbox-relay/internal/throttle"
)

// The wait before a failed operation is repeated grows to quickRetryInterval. If the outage lasts longer than a fail-over usually does, it
// grows on to slowRetryInterval. Jitter makes a wait up to a half longer, so it stays below 1 s and 5 s.
const (
	quickRetryInterval = 600 * time.Millisecond
	slowRetryInterval  = 3300 * time.Millisecond
	failOverDuration   = time.Minute
)

// databaseOutage records which operations on the database fail. It logs when the first one fails, once a minute while any fails, and when
// all work again. Each operation has a name, such as "claiming". Any goroutine may call the methods.
type databaseOutage struct {
	log *slog.Logger

	mu        sync.Mutex
	failing   map[string]error // last error of each operation that fails, by the name of the operation
	throttle  throttle.Throttle
	recovered chan struct{} // closed when an operation works again; nil if nobody waits for that
}

// recordFailure records that an operation failed with err.
func (o *databaseOutage) recordFailure(operation string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	downFor, wasDown := o.throttle.Age()
	switch {
	case !o.throttle.Allow():
	case wasDown:
		o.log.Warn("still waiting for the database", "while", operation, "error", err, "down_for", downFor.Round(time.Second))
	default:
		o.failing = map[string]error{}
		o.log.Warn("waiting for the database", "while", operation, "error", err)
	}
	o.failing[operation] = err
}

// recordSuccess records that an operation works.
func (o *databaseOutage) recordSuccess(operation string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.failing[operation] == nil {
		return
	}
	if o.recovered != nil {
		close(o.recovered)
		o.recovered = nil
	}
	if delete(o.failing, operation); len(o.failing) == 0 {
		downFor, _ := o.throttle.Reset()
		o.log.Info("database works again", "down_for", downFor.Round(time.Millisecond))
	}
}

// nextRecovery returns a channel that is closed when one of the failing operations works again.
func (o *databaseOutage) nextRecovery() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.recovered == nil {
		o.recovered = make(chan struct{})
	}
	return o.recovered
}

// err returns the last error of an operation that fails, or nil if all operations work.
func (o *databaseOutage) err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, err := range o.failing {
		return err
	}
	return nil
}

// operationRetry helps a goroutine to repeat an operation on the database until it succeeds. It waits after each failure, with back-off,
// and reports failures and successes to the databaseOutage. Only this goroutine may use it.
type operationRetry struct {
	outage    *databaseOutage
	operation string
	backoff   *backoff.ExponentialBackOff
}

func (r *Relay) newRetry(operation string) *operationRetry {
	b := backoff.NewExponentialBackOff()
	b.InitialInterval = 50 * time.Millisecond
	return &operationRetry{outage: &r.outage, operation: operation, backoff: b}
}

// waitAfterFailure records a failure, and waits until it is time to try again, or another operation works again. It returns false if
// ctx is done.
func (r *operationRetry) waitAfterFailure(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return false
	}
	r.outage.recordFailure(r.operation, err)
	r.backoff.MaxInterval = quickRetryInterval
	if downFor, _ := r.outage.throttle.Age(); downFor > failOverDuration {
		r.backoff.MaxInterval = slowRetryInterval
	}
	select {
	case <-r.outage.nextRecovery():
		return true
	case <-ctx.Done():
		return false
	case <-time.After(r.backoff.NextBackOff()):
		return true
	}
}

// recordSuccess records that the operation works, and resets the back-off.
func (r *operationRetry) recordSuccess() {
	r.outage.recordSuccess(r.operation)
	r.backoff.Reset()
}
