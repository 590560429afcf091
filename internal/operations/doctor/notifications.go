package doctor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// notificationTimeout is how long checkNotifications waits for its test notification. The relay's listener has the same timeout.
const notificationTimeout = 5 * time.Second

// checkNotifications checks whether a notification that is sent over --database-url arrives over --listen-url.
func (c *checker) checkNotifications(ctx context.Context) {
	const check = "notifications"
	if c.opts.ListenConfig == nil {
		c.addOK(check, "not used (--wake=none)")
		return
	}
	const remedy = "check --listen-url (OUTBOX_LISTEN_URL)"
	listener, err := connect(ctx, c.opts.ListenConfig)
	if err != nil {
		c.addError(check, err, remedy)
		return
	}
	defer connection.Close(ctx, listener)
	channel := "outbox_relay_doctor_" + strings.ReplaceAll(uuid.NewString(), "-", "")
	if _, err := listener.Exec(ctx, "listen "+channel); err != nil {
		c.addError(check, fmt.Errorf("LISTEN: %w", err), remedy)
		return
	}
	sentAt := time.Now()
	if _, err := c.conn.Exec(ctx, "select pg_catalog.pg_notify($1, '')", pgx.QueryExecModeExec, channel); err != nil {
		c.addError(check, fmt.Errorf("NOTIFY: %w", err), "")
		return
	}
	waitCtx, cancel := context.WithTimeout(ctx, notificationTimeout)
	defer cancel()
	if _, err := listener.WaitForNotification(waitCtx); err != nil {
		c.add(check, setup.Warning, fmt.Sprintf("LISTEN was accepted, but a notification did not arrive within %s: this is how a pooler in "+
			"transaction mode behaves", notificationTimeout),
			"set --listen-url to a direct connection; until then events wait for the next scan")
		return
	}
	c.notificationsWork = true
	c.addOK(check, "a test notification arrived after %s", time.Since(sentAt).Round(10*time.Microsecond))
}
