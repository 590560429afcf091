// Package doctor is the one place that judges what is wrong with an outbox. The commands status and doctor, the HTTP API and the operations
// page show its findings, each of which says what to do. The checks change nothing, and send no message that a queue could receive.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Options are the settings of the relay that the checks of PostgreSQL need.
type Options struct {
	ListenConfig *pgx.ConnConfig // for the connection that receives notifications; nil if the relay uses none (--wake=none)
	Schema       string
	IsMatch      bool // whether a pattern has found Schema
}

// NotificationTest lets the outboxes of one database share the test of notifications, which needs another connection and can take seconds.
// The zero value is ready to use, by several goroutines.
type NotificationTest struct {
	once     sync.Once
	findings findings
}

// checkTimeout is the timeout of each check.
const checkTimeout = 10 * time.Second

// findings collects the results of checks.
type findings []setup.Finding

func (f *findings) ok(check, format string, args ...any) {
	*f = append(*f, setup.Finding{Check: check, Level: setup.OK, Text: fmt.Sprintf(format, args...)})
}

func (f *findings) warn(check, text string, remedy setup.Remedy) {
	*f = append(*f, setup.Finding{Check: check, Level: setup.Warning, Text: text, Remedy: remedy})
}

func (f *findings) fail(check, text string, remedy setup.Remedy) {
	*f = append(*f, setup.Finding{Check: check, Level: setup.Failure, Text: text, Remedy: remedy})
}

// advise returns a remedy without a statement or a command.
func advise(text string) setup.Remedy { return setup.Remedy{Text: text} }

// checker runs the checks of PostgreSQL for one outbox.
type checker struct {
	findings
	opts       Options
	statements *sql.DoctorStatements
	conn       *pgx.Conn

	isTrusted bool  // whether the schema has an outbox whose views and functions are safe to run
	version   int32 // of the schema; 0 if it can't be used
}

// Examine runs the checks of PostgreSQL for one outbox. It stops if the outbox is locked or the connection is lost, as after a timeout, so
// that other outboxes do not have to wait. After any other error it continues with the checks that are still possible.
func Examine(ctx context.Context, conn *pgx.Conn, opts Options, notifications *NotificationTest) ([]setup.Finding, error) {
	statements := sql.ForDoctor(opts.Schema)
	c := &checker{opts: opts, statements: statements, conn: conn}
	c.run(ctx, "PostgreSQL", c.checkServer)
	notifications.once.Do(func() {
		shared := &checker{opts: opts, statements: statements, conn: conn}
		shared.run(ctx, "notifications", shared.checkNotifications)
		shared.run(ctx, "wake-up locks", shared.checkWakeUpLocks)
		notifications.findings = shared.findings
	})
	c.findings = append(c.findings, notifications.findings...)
	c.run(ctx, "schema", c.checkVersion)
	if c.isTrusted { // also if the version can't be read, because these checks find out why
		c.run(ctx, "set-up", c.checkSetup)
		c.run(ctx, "privileges", c.checkPrivileges)
	}
	if c.version == sql.Version() { // this program does not know the definitions of a newer schema
		c.run(ctx, "definitions", c.checkDefinitions)
	}
	if c.version >= sql.Version() {
		c.run(ctx, "owner of the schema", c.checkOwner)
		c.run(ctx, "untrusted roles", c.checkExposures)
		c.run(ctx, "creators of schemas", c.checkSchemaCreators)
		c.run(ctx, "dead rows", c.checkDeadRows)
		c.run(ctx, "oldest transaction", c.checkVacuum)
		c.run(ctx, setup.SequenceCheck, c.checkSequencePosition)
		c.run(ctx, "order", c.checkOrder)
		c.run(ctx, "events", c.checkEvents)
	}
	return c.findings, nil
}

// run runs a check, which adds its findings under the given name. If the check returns an error, run adds a Failure.
func (c *checker) run(ctx context.Context, name string, check func(ctx context.Context, name string) error) {
	if c.conn.IsClosed() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if err := check(ctx, name); err != nil {
		c.findings = append(c.findings, FromError(name, err))
	}
}

// FromError returns the Failure of a check that ended with err, with a remedy if there is one that fits.
func FromError(check string, err error) setup.Finding {
	f := setup.Finding{Check: check, Level: setup.Failure, Text: err.Error()}
	if sql.ErrorCode(err) == "42501" { // insufficient_privilege
		f.Remedy = grantRemedy
	} else if pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded) {
		f.Remedy = advise("the server is busy or unreachable, or a session holds a lock: see its log, and the view pg_locks")
	}
	return f
}

// query executes a statement and returns its rows, each as a struct with a field for each column.
func query[T any](ctx context.Context, c *checker, statement string) ([]T, error) {
	return sql.QueryAll(ctx, c.conn, statement, nil, pgx.RowToStructByName[T])
}

// qualified returns the quoted name of an object in the outbox's schema.
func (c *checker) qualified(name string) string {
	return pgx.Identifier{c.opts.Schema, name}.Sanitize()
}

// ForOutbox adds the name of an outbox to findings, and makes their commands work on it. name is empty unless the outbox is one of many. It
// returns findings.
func ForOutbox(name, schema string, findings []setup.Finding) []setup.Finding {
	for i := range findings {
		f := &findings[i]
		f.Outbox = name
		f.Remedy.Command = setup.AddOutboxFlag(f.Remedy.Command, name, schema)
	}
	return findings
}
