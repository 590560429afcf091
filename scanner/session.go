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
	// With a stricter isolation level, statements of several relays would fail with serialization errors.
	"default_transaction_isolation": "read committed",
	// The caller's context limits the time of a statement. If the database had a shorter timeout, a slow claim would fail at each retry.
	"statement_timeout":    "0",
	"idle_session_timeout": "0",
}

// lockTimeout is the time after which a statement fails if another session has locked the row of an event. It is then repeated without the
// event.
const lockTimeout = 500 * time.Millisecond

// localSettingsSQL returns a statement that applies sessionSettings and a lock timeout to the current transaction only.
func localSettingsSQL(lockTimeout time.Duration) string {
	return "select " + applySettings(true, lockTimeout) + ", " + sql.SetLocalSearchPath
}

// applySettings returns SQL expressions that apply sessionSettings to the current transaction if local is true, and otherwise to the
// session.
func applySettings(local bool, lockTimeout time.Duration) string {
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

// inspectServer is called for each new connection. It applies sessionSettings, and finds out whether the server has crashed or was replaced
// by another one. After a crash or a replacement the last claims and outcomes may be lost, so the next claim searches the indexes from
// their start.
//
// Behind a pooler in transaction mode, neither session settings nor prepared statements work. inspectServer recognizes a pooler by
// comparing the process id that the client got when it connected with that of the server's process. Then queryOnce applies the settings to
// each transaction, and this connection is closed, because it prepares statements.
func (d *Database) inspectServer(ctx context.Context, conn *pgx.Conn) error {
	var statsResetTime string // PostgreSQL resets its statistics when it recovers from a crash
	var isDirect bool
	query := fmt.Sprintf("select coalesce(pg_catalog.pg_stat_get_bgwriter_stat_reset_time()::pg_catalog.text, ''), is_direct, "+
		"case when is_direct then pg_catalog.concat(%s) end from (select pg_catalog.pg_backend_pid() operator(pg_catalog.=) %d) s (is_direct)",
		applySettings(false, d.lockTimeout), conn.PgConn().PID())
	if err := conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&statsResetTime, &isDirect, nil); err != nil {
		return fmt.Errorf("preparing a session: %w", err)
	}
	if !isDirect {
		d.behindPooler.Store(true)
		if conn.Config().DefaultQueryExecMode != pgx.QueryExecModeExec {
			return conn.Close(ctx)
		}
	}
	if d.statsResetTime.Swap(statsResetTime) != statsResetTime {
		d.epoch.Add(1)
	}
	encoding := conn.PgConn().ParameterStatus("server_encoding")
	d.asciiOnly.Store(!slices.Contains([]string{"UTF8", "SQL_ASCII", ""}, encoding))
	if isDirect {
		return d.LockPresence(ctx, conn)
	}
	return nil
}

// CheckSchema returns a *sql.SchemaError if this build can't use the schema (see [sql.ReadVersion]).
func (s *Scanner) CheckSchema(ctx context.Context) error {
	return s.useTable(ctx, "schema_version", func(conn *pgx.Conn) error {
		_, err := sql.ReadVersion(ctx, conn, s.opts.Schema)
		return err
	})
}

// fitEncoding replaces each character beyond ASCII by a question mark if the database's encoding may lack it, because PostgreSQL would
// refuse the whole statement.
func (s *Scanner) fitEncoding(text string) string {
	if !s.db.asciiOnly.Load() {
		return text
	}
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII {
			return '?'
		}
		return r
	}, text)
}
