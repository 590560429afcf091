package scanner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// sessionSettings are the PostgreSQL settings that the statements of this package need. They override those of the role and the database.
var sessionSettings = map[string]string{
	// Commits do not wait for the disk. If the server crashes, the last of them may be lost, and those events are sent again.
	"synchronous_commit": "off",
	// Statements always use the indexes that they were written for, whatever the statistics say.
	"enable_seqscan":    "off",
	"enable_bitmapscan": "off",
	"enable_hashjoin":   "off",
	"enable_mergejoin":  "off",
	"jit":               "off",
	"plan_cache_mode":   "force_generic_plan",
	// With a stricter isolation level, statements would fail with serialization errors.
	"default_transaction_isolation": "read committed",
	// The caller's context limits the time of a statement. If the database had a shorter timeout, a slow claim would fail at each retry.
	"statement_timeout":    "0",
	"idle_session_timeout": "0",
}

// lockTimeout is the time after which a statement fails if it waits for a lock. It is short, because other events or other outboxes wait
// meanwhile.
const lockTimeout = 50 * time.Millisecond

// localSettingsSQL is a statement that applies sessionSettings and the lock timeout to the current transaction only.
var localSettingsSQL = "select " + applySettings(true) + ", " + sql.SetLocalSearchPath

// applySettings returns SQL expressions that apply sessionSettings to the current transaction if local is true, and otherwise to the
// session.
func applySettings(local bool) string {
	// PostgreSQL knows transaction_timeout since version 17.
	calls := []string{fmt.Sprintf("case when pg_catalog.current_setting('server_version_num')::int operator(pg_catalog.>=) 170000 "+
		"then pg_catalog.set_config('transaction_timeout', '0', %t) end", local)}
	for name, value := range sessionSettings {
		calls = append(calls, fmt.Sprintf("pg_catalog.set_config('%s', '%s', %t)", name, value, local))
	}
	calls = append(calls, fmt.Sprintf("pg_catalog.set_config('lock_timeout', '%d', %t)", lockTimeout.Milliseconds(), local))
	slices.Sort(calls)
	return strings.Join(calls, ", ")
}

// inspectServer is called for each new connection, and applies sessionSettings.
//
// Behind a pooler in transaction mode, neither session settings nor prepared statements work. inspectServer recognizes a pooler by
// comparing the process id that the client got when it connected with that of the server's process. Then queryUnprepared applies the settings to
// each transaction, and this connection is closed, because it prepares statements.
func (d *Database) inspectServer(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	var isDirect bool
	query := fmt.Sprintf("select is_direct, case when is_direct then pg_catalog.concat(%s) end "+
		"from (select pg_catalog.pg_backend_pid() operator(pg_catalog.=) %d) s (is_direct)", applySettings(false), conn.PgConn().PID())
	if err := conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&isDirect, nil); err != nil {
		return fmt.Errorf("preparing a session: %w", err)
	}
	if !isDirect {
		d.behindPooler.Store(true)
		if conn.Config().DefaultQueryExecMode != pgx.QueryExecModeExec {
			return conn.Close(ctx)
		}
	}
	encoding := conn.PgConn().ParameterStatus("server_encoding")
	d.asciiOnly.Store(!slices.Contains([]string{"UTF8", "SQL_ASCII", ""}, encoding))
	return nil
}

// CheckFunc runs statements that check an outbox. It has to use ctx for them.
type CheckFunc = func(ctx context.Context, conn *pgx.Conn) error

// Check calls check with a connection, and returns its error. It fails soon if the table events is locked. The timeout
// begins when there is a connection, because all outboxes may wait for one at the same time.
func (s *Scanner) Check(ctx context.Context, timeout time.Duration, check CheckFunc) error {
	return s.checkTable(ctx, kindMonitoring, "events", timeout, check)
}

// CheckAtStart is like Check, for reading the view schema_version before the outbox starts.
func (s *Scanner) CheckAtStart(ctx context.Context, timeout time.Duration, check CheckFunc) error {
	return s.checkTable(ctx, kindStart, "schema_version", timeout, check)
}

// checkTable is like Check, for statements that would wait if the given table or view is locked. The sessions of a
// pooler have no lock timeout, so there it first tests the lock, by having a statement parsed.
func (s *Scanner) checkTable(ctx context.Context, k kind, table string, timeout time.Duration, check CheckFunc) error {
	return s.db.use(ctx, s.slotRequest(k), func(conn *pgx.Conn, _ bool) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if s.db.behindPooler.Load() {
			if _, err := describe(ctx, conn, "table "+pgx.Identifier{s.opts.Schema, table}.Sanitize()); isLockTimeout(err) || conn.IsClosed() {
				return err
			}
		}
		return check(ctx, conn)
	})
}

// storableText shortens an error for the column last_error, and removes the characters that the database may be unable to store.
func (s *Scanner) storableText(text string) string {
	const maxBytes = 1000
	return strings.Map(func(r rune) rune {
		switch {
		case r == 0:
			return -1
		case r > unicode.MaxASCII && s.db.asciiOnly.Load():
			return '?'
		}
		return r
	}, strings.ToValidUTF8(text[:min(len(text), maxBytes)], ""))
}
