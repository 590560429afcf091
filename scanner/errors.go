package scanner

import (
	"cmp"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/sql"
)

// IsRefusal reports whether PostgreSQL has answered a statement with an error that one of its rows may have caused. The statement has
// changed nothing then. Other errors mean an outage. Appendix A of PostgreSQL's manual lists the error codes.
func IsRefusal(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); !ok || connecting || isReadOnly(err) || severity(pg) != "ERROR" {
		return false
	}
	if strings.HasPrefix(pg.Routine, "md") && strings.HasSuffix(pg.Routine, "extend") {
		return false // the table's file can't grow; PostgreSQL reports this with several codes, but always from a function like mdextend
	}
	switch pg.Code {
	case "53100", "53300": // disk_full, too_many_connections
		return false
	}
	class := pg.Code[:min(len(pg.Code), 2)]
	return class != "08" && class != "40" && class != "57" // connection, transaction rolled back, operator intervention
}

// severity returns ERROR, FATAL or PANIC. It prefers SeverityUnlocalized, because Severity is in the server's language (lc_messages). But
// some poolers set only Severity.
func severity(pg *pgconn.PgError) string { return cmp.Or(pg.SeverityUnlocalized, pg.Severity) }

// errTableLocked explains why a statement has timed out.
var errTableLocked = errors.New("another session has locked the table (see pg_locks)")

// isLockTimeout reports whether a statement failed because it waited longer than lock_timeout for another session's lock.
func isLockTimeout(err error) bool { return sql.ErrorCode(err) == "55P03" }

// isReadOnly reports whether the server refuses to write. A standby even refuses to read the table owner, because that is unlogged.
func isReadOnly(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == "25006" || pg.Code == "0A000" && pg.Routine == "get_relation_info")
}
