package scanner

import (
	"cmp"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// isOutage reports whether err looks like an outage of the database, and not like a problem with one event. Appendix A of
// PostgreSQL's manual lists the error codes.
func isOutage(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); !ok || connecting || severity(pg) != "ERROR" {
		return true
	}
	if strings.HasPrefix(pg.Routine, "md") && strings.HasSuffix(pg.Routine, "extend") {
		return true // the table's file can't grow; PostgreSQL reports this with several codes, but always from a function like mdextend
	}
	switch pg.Code {
	case "25006", "53100", "53300": // read_only_sql_transaction, disk_full, too_many_connections
		return true
	}
	class := pg.Code[:min(len(pg.Code), 2)]
	return class == "08" || class == "40" || class == "57" // connection, transaction rolled back, operator intervention
}

// severity returns ERROR, FATAL or PANIC. It prefers SeverityUnlocalized, because Severity is in the server's language (lc_messages). But
// some poolers set only Severity.
func severity(pg *pgconn.PgError) string { return cmp.Or(pg.SeverityUnlocalized, pg.Severity) }

// errTableLocked explains why a statement has timed out.
var errTableLocked = errors.New("another session has locked the table (see pg_locks)")

var errNoFreeConn = errors.New("waiting for a free connection (pool_max_conns in the database's URL)")

// errUnchanged means that a statement succeeded, but did not change an event that it should have changed.
var errUnchanged = &pgconn.PgError{
	Severity: "ERROR", Code: "27000", // triggered_data_change_violation
	Message: "the row was not changed, because a BEFORE UPDATE trigger returns null for it",
}

// isSetupError reports whether err means that a table or function is missing, or that the role lacks a privilege (class 42).
func isSetupError(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.HasPrefix(pg.Code, "42")
}

// isLockTimeout reports whether a statement failed because it waited longer than lock_timeout for another session's lock.
func isLockTimeout(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == "55P03"
}
