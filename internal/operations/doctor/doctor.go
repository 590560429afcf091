// Package doctor looks for problems in PostgreSQL and RabbitMQ that stop or delay events, or may do so soon. The result of each check is a
// Finding, which says what to do about the problem. The checks change nothing, and send no message that a queue could receive.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Options are the settings of the relay that the checks need.
type Options struct {
	DatabaseConfig *pgx.ConnConfig
	ListenConfig   *pgx.ConnConfig // for the connection that receives notifications; nil if the relay uses none (--wake=none)
	Schema         string
	IsMatch        bool // whether a pattern has found Schema
	ScanInterval   time.Duration
	Broker         publisher.Options
}

// checkTimeout is the timeout of each check and of each connection attempt.
const checkTimeout = 10 * time.Second

// checker runs the checks, and collects their findings.
type checker struct {
	opts          Options
	statements    *sql.DoctorStatements
	conn          *pgx.Conn
	pendingChecks []func(context.Context) // checks of the database that have not run yet; a check can append others
	findings      []setup.Finding

	timeout           time.Duration // timeout of each check
	maxTransactionAge time.Duration // how long a transaction may be open before the doctor warns about it

	// Results of earlier checks, which later checks use.
	schemaIsNewer     bool // whether the schema is newer than this program, so that its functions and indexes can't be checked
	notificationsWork bool // whether writers notify relays, and a test notification has arrived
}

// add appends a finding to c.findings. If level is OK, remedy is ignored.
func (c *checker) add(check string, level setup.Level, text, remedy string) {
	if level == setup.OK {
		remedy = ""
	}
	c.findings = append(c.findings, setup.Finding{Check: check, Level: level, Text: text, Remedy: remedy})
}

// addOK appends a finding that a check found no problem.
func (c *checker) addOK(check, format string, args ...any) {
	c.add(check, setup.OK, fmt.Sprintf(format, args...), "")
}

// addError appends a Failure for a check that ended with err. If remedy is empty, addError chooses one that fits err, if there is one.
func (c *checker) addError(check string, err error, remedy string) {
	if remedy == "" && (pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded)) {
		remedy = "the server is busy, or a session holds a lock on the table: select * from pg_locks where not granted"
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && remedy == "" && pg.Code == "42501" { // insufficient_privilege
		remedy = grantRemedy
	}
	c.add(check, setup.Failure, err.Error(), remedy)
}

// Examine runs all checks, one after another, and returns their findings. After an error or a timeout, it continues with the next check.
func Examine(ctx context.Context, opts Options) ([]setup.Finding, error) {
	statements, err := sql.ForDoctor(opts.Schema)
	if err != nil {
		return nil, err
	}
	c := &checker{opts: opts, statements: statements, timeout: checkTimeout, maxTransactionAge: maxTransactionAge}
	c.checkDatabase(ctx)
	c.checkBroker(ctx)
	return c.findings, nil
}

// checkDatabase runs the checks that need a connection to the database.
func (c *checker) checkDatabase(ctx context.Context) {
	c.pendingChecks = []func(context.Context){c.checkServer, c.checkSchema, c.checkNotifications, c.checkWakeUpLocks}
	for len(c.pendingChecks) > 0 {
		if c.conn == nil || c.conn.IsClosed() { // pgx closes the connection when a check times out
			var err error
			if c.conn, err = connect(ctx, c.opts.DatabaseConfig); err != nil {
				c.addError("PostgreSQL", err, "check --database-url (DATABASE_URL), and that the server runs and allows connections from this host")
				return
			}
		}
		c.runNextCheck(ctx)
	}
	connection.Close(ctx, c.conn)
}

// runNextCheck removes the first of c.pendingChecks, and runs it with a timeout.
func (c *checker) runNextCheck(ctx context.Context) {
	check := c.pendingChecks[0]
	c.pendingChecks = c.pendingChecks[1:]
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	check(ctx)
}

// query executes a statement and returns its rows, each as a struct with a field for each column.
func query[T any](ctx context.Context, c *checker, statement string, args pgx.StrictNamedArgs) ([]T, error) {
	return sql.QueryAll(ctx, c.conn, statement, args, pgx.RowToStructByName[T])
}

// eventsTable returns the quoted name of the events table, with its schema.
func (c *checker) eventsTable() string { return pgx.Identifier{c.opts.Schema, "events"}.Sanitize() }
