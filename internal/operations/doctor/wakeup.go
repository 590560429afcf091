package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// maxCommitDuration is the time after which a session counts as keeping a lock that writers need only for their commits.
const maxCommitDuration = time.Second

// wakeUpLock is a row of the statement DoctorWakeupLocks.
type wakeUpLock struct {
	ID  string
	PID int // 0 for a prepared transaction
	Who string
}

// checkWakeUpLocks looks for a session that keeps one of the advisory locks with which writers decide who notifies. Any login can take them.
func (c *checker) checkWakeUpLocks(ctx context.Context) {
	const check = "wake-up locks"
	before, err := query[wakeUpLock](ctx, c, c.statements.DoctorWakeupLocks, nil)
	var after []wakeUpLock
	if len(before) > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(maxCommitDuration):
		}
		after, err = query[wakeUpLock](ctx, c, c.statements.DoctorWakeupLocks, nil)
	}
	switch i := slices.IndexFunc(after, func(l wakeUpLock) bool { return slices.Contains(before, l) }); {
	case err != nil:
		c.addError(check, err, "")
	case i >= 0 && after[i].PID == 0:
		c.add(check, setup.Warning, "a prepared transaction has inserted events without switching notifications off; others like it will fail",
			"in such transactions: set local outbox_relay.notify = off")
	case i >= 0:
		c.add(check, setup.Warning, fmt.Sprintf("pid %d (%s) keeps an advisory lock that is meant only for a commit: events may wait for the scan, or "+
			"commits for each other", after[i].PID, after[i].Who),
			fmt.Sprintf("have its client end the transaction, which may have run SET CONSTRAINTS ALL IMMEDIATE; or, if its work may be lost: "+
				"select pg_terminate_backend(%d)", after[i].PID))
	default:
		c.addOK(check, "no session keeps one")
	}
}
