package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

const (
	// notificationTimeout is how long checkNotifications waits for its test notification. The relay's listener has the same timeout.
	notificationTimeout = 5 * time.Second
	// maxCommitDuration is the time after which a session counts as keeping a lock that writers need only for their commits.
	maxCommitDuration = time.Second
)

// checkNotifications checks whether a notification that is sent over --database-url arrives over --listen-url.
func (c *checker) checkNotifications(ctx context.Context, check string) error {
	if c.opts.ListenConfig == nil {
		c.ok(check, "not used (--wake=none)")
		return nil
	}
	channel := "outbox_relay_doctor_" + strings.ReplaceAll(uuid.NewString(), "-", "")
	listener, err := connection.Connect(ctx, c.opts.ListenConfig)
	if err == nil {
		defer connection.Close(ctx, listener)
		_, err = listener.Exec(ctx, "listen "+channel)
	}
	if err != nil {
		c.fail(check, fmt.Sprintf("listening at %s: %v", connection.Redact(c.opts.ListenConfig.Host), connection.ShortenError(err)),
			advise("check --listen-url (OUTBOX_LISTEN_URL)"))
		return nil
	}
	sentAt := time.Now()
	if _, err := c.conn.Exec(ctx, "select pg_catalog.pg_notify($1, '')", pgx.QueryExecModeExec, channel); err != nil {
		return fmt.Errorf("NOTIFY: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, notificationTimeout)
	defer cancel()
	if _, err := listener.WaitForNotification(ctx); err != nil {
		c.warn(check, fmt.Sprintf("LISTEN was accepted, but a notification did not arrive within %s: this is how a pooler in transaction mode behaves",
			notificationTimeout), advise("set --listen-url to a direct connection; until then events wait for the next scan"))
	} else {
		c.ok(check, "a test notification arrived after %s", time.Since(sentAt).Round(10*time.Microsecond))
	}
	return nil
}

// wakeUpLock is a row of the statement DoctorWakeupLocks.
type wakeUpLock struct {
	ID  string
	PID int // 0 for a prepared transaction
	Who string
}

// checkWakeUpLocks looks for a session that keeps one of the advisory locks with which writers decide who notifies. Any login can take them.
func (c *checker) checkWakeUpLocks(ctx context.Context, check string) error {
	before, err := query[wakeUpLock](ctx, c, c.statements.DoctorWakeupLocks)
	var after []wakeUpLock
	if len(before) > 0 {
		chans.Sleep(ctx, maxCommitDuration, nil)
		after, err = query[wakeUpLock](ctx, c, c.statements.DoctorWakeupLocks)
	}
	switch i := slices.IndexFunc(after, func(l wakeUpLock) bool { return slices.Contains(before, l) }); {
	case err != nil:
		return err
	case i < 0:
		c.ok(check, "no session keeps one")
	case after[i].PID == 0:
		c.warn(check, "a prepared transaction has inserted events without switching notifications off; others like it will fail",
			advise("in such transactions: set local outbox_relay.notify = off"))
	default:
		c.warn(check, fmt.Sprintf("pid %d (%s) keeps an advisory lock that is meant only for a commit, as after SET CONSTRAINTS ALL IMMEDIATE: "+
			"events may wait for the scan, or commits for each other", after[i].PID, after[i].Who), endSession(after[i].PID))
	}
	return nil
}

// endSession returns the remedy for a session whose transaction is in the way.
func endSession(pid any) setup.Remedy {
	return setup.Remedy{
		Text:      "have its client end the transaction; or, if its work may be lost, with its role or as a member of pg_signal_backend",
		Statement: fmt.Sprintf("select pg_catalog.pg_terminate_backend(%v)", pid),
	}
}
