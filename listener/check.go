package listener

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/sql"
)

const (
	// minCheckDelay is the time from a notification to its check, which then covers later notifications, too. While writers are committing,
	// the check is repeated, and the delay doubles up to maxCheckDelay.
	minCheckDelay = time.Millisecond
	maxCheckDelay = 500 * time.Millisecond
	// maxCountersAge is the time after which a check looks up the counters again, because schemas may be replaced or locked.
	maxCountersAge = time.Second
)

// checkAfterNotifications checks for commits after each notification, and then until no writer is committing. It returns when ctx is done.
func (l *Listener) checkAfterNotifications(ctx context.Context) {
	var repeat <-chan time.Time // nil if the last check has found nobody committing
	for delay := minCheckDelay; ; delay = min(2*delay, maxCheckDelay) {
		select {
		case <-ctx.Done():
			return
		case <-repeat:
		case <-l.checkRequested:
			time.Sleep(minCheckDelay)
			chans.Received(l.checkRequested)
			delay = 2 * minCheckDelay
		}
		repeat = nil
		mustRepeat, err := l.check(ctx)
		if err != nil && ctx.Err() == nil {
			l.opts.Logger.Debug("listener could not check for commits", "error", err)
		}
		if mustRepeat || err != nil && l.Connected() { // a new connection requests a check itself
			repeat = time.After(delay)
		}
	}
}

// commitsRow is a row of the statement CheckCommits.
type commitsRow struct {
	HasNotifier  bool    // whether a writer holds the notifier's lock, so that others do not notify
	Counter      *uint32 // nil if no counter has changed; then the following fields are nil, too
	Value        *int64
	IsCommitting *bool // whether a writer holds the commit lock of the counter's outbox
}

// check wakes the outboxes to which writers have committed. mustRepeat is true if a writer may yet commit without a notification.
func (l *Listener) check(ctx context.Context) (mustRepeat bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	var rows []commitsRow
	err = l.opts.UseConn(ctx, func(conn *pgx.Conn) (err error) {
		if err := l.findCounters(ctx, conn); err != nil {
			return err
		}
		rows, err = sql.QueryAll(ctx, conn, sql.ForDatabase().CheckCommits, l.knownValues(), pgx.RowToStructByPos[commitsRow])
		return err
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hasCheckFailed = err != nil; err != nil {
		return false, err
	}
	for _, row := range rows {
		mustRepeat = mustRepeat || row.HasNotifier
		if row.Counter != nil && l.byCounter[*row.Counter] != nil {
			l.byCounter[*row.Counter].recordCounter(*row.Value, *row.IsCommitting)
			mustRepeat = mustRepeat || *row.IsCommitting
		}
	}
	for _, s := range l.withoutCounter {
		chans.Signal(s.notified)
	}
	return mustRepeat || l.mayBeLocked, nil
}

// knownValues returns the arguments of the statement CheckCommits.
func (l *Listener) knownValues() pgx.StrictNamedArgs {
	l.mu.Lock()
	defer l.mu.Unlock()
	counters, known := make([]uint32, 0, len(l.byCounter)), make([]int64, 0, len(l.byCounter))
	for counter, s := range l.byCounter {
		counters, known = append(counters, counter), append(known, s.known)
	}
	return pgx.StrictNamedArgs{"counters": counters, "known": known}
}

// findCounters looks up the counters, unless it has just done so. After a failed check it leaves out those that are locked.
func (l *Listener) findCounters(ctx context.Context, conn *pgx.Conn) error {
	l.mu.Lock()
	skipLocked := l.hasCheckFailed
	if !skipLocked && time.Since(l.countersFoundAt) < maxCountersAge {
		l.mu.Unlock()
		return nil
	}
	l.countersFoundAt = time.Now()
	subscriptions := maps.Clone(l.subscriptions)
	l.mu.Unlock()

	type counterRow struct {
		Schema  string
		Counter uint32
	}
	args := pgx.StrictNamedArgs{"schemas": slices.Collect(maps.Keys(subscriptions)), "skip_locked": skipLocked}
	rows, err := sql.QueryAll(ctx, conn, sql.ForDatabase().FindCounters, args, pgx.RowToStructByPos[counterRow])
	if err != nil {
		return fmt.Errorf("looking for the sequences named commits: %w", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.byCounter)
	for _, row := range rows {
		s := subscriptions[row.Schema]
		if s.counter != row.Counter { // the schema is new, or was replaced
			s.counter, s.known = row.Counter, 0
		}
		l.byCounter[row.Counter] = s
		delete(subscriptions, row.Schema)
	}
	l.withoutCounter, l.mayBeLocked = subscriptions, skipLocked && len(subscriptions) > 0
	return nil
}
