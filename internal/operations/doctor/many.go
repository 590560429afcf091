package doctor

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// NotificationTest lets the outboxes of one database share the test of notifications, which needs another connection and can take seconds.
// The zero value is ready to use, by several goroutines.
type NotificationTest struct {
	once   sync.Once
	result checker
}

// ExamineOutbox runs the checks of PostgreSQL for one of many outboxes, on the caller's connection. Unlike [Examine] it stops if the outbox
// is locked or the connection is lost, as after a timeout, so that other outboxes do not have to wait.
func ExamineOutbox(ctx context.Context, conn *pgx.Conn, opts Options, notifications *NotificationTest) ([]setup.Finding, error) {
	statements, err := sql.ForDoctor(opts.Schema)
	if err != nil {
		return nil, err
	}
	c := &checker{opts: opts, statements: statements, conn: conn, timeout: checkTimeout, maxTransactionAge: maxTransactionAge}
	checkNotifications := func(ctx context.Context) {
		notifications.once.Do(func() {
			notifications.result = checker{opts: opts, statements: statements, conn: conn}
			notifications.result.checkNotifications(ctx)
			notifications.result.checkWakeUpLocks(ctx)
		})
		c.findings, c.notificationsWork = append(c.findings, notifications.result.findings...), notifications.result.notificationsWork
	}
	c.pendingChecks = []func(context.Context){c.checkServer, checkNotifications, c.checkLocks}
	for len(c.pendingChecks) > 0 && !conn.IsClosed() {
		c.runNextCheck(ctx)
	}
	return c.findings, nil
}

// checkLocks adds the checks of the schema to c.pendingChecks, unless they would have to wait for a lock.
func (c *checker) checkLocks(ctx context.Context) {
	if err := admin.CheckNotLocked(ctx, c.conn, c.opts.Schema); err != nil {
		c.addError("locks", err, "")
		return
	}
	c.pendingChecks = append(c.pendingChecks, c.checkSchema)
}

// ExamineBroker runs only the checks of RabbitMQ.
func ExamineBroker(ctx context.Context, opts Options) []setup.Finding {
	c := &checker{opts: opts}
	c.checkBroker(ctx)
	return c.findings
}
