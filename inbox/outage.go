package inbox

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

var (
	// errOutage means that the database is down or full, or has no inbox. The event is not the cause.
	errOutage = errors.New("the database can't be used")

	// errUnclearCause means that either the database or the event is the cause. For example, a query timed out, or the server crashed during
	// the query. It wraps errOutage.
	errUnclearCause = fmt.Errorf("%w, or this event is the cause", errOutage)
)

// classifyError finds out whether an outage of the database has caused err. If so, the result wraps err and errOutage or errUnclearCause.
// Otherwise the result is err itself. The connection is closed if it was lost, or if a query timed out, because pgx then closes it. After a
// timeout it is not clear whether the database was frozen or the query is too slow.
func classifyError(tx pgx.Tx, err error) error {
	if errors.Is(err, pgx.ErrTxCommitRollback) || errors.Is(err, pgx.ErrTxClosed) {
		return err // do not look at the connection, because it is back in the pool, and others may use it
	}
	if errors.Is(err, ErrUnavailable) || errors.Is(err, ErrPoison) {
		return err // Handle has already found out what the cause is
	}
	isFromServer := errors.As(err, new(*pgconn.PgError))
	switch {
	case hasSQLState(err, "08", "57P", // connection errors; shutdowns and crashes
		"53200",  // out_of_memory, also if the transaction has too many locks
		"25P03"), // idle_in_transaction_session_timeout, for example because this machine was suspended
		!isFromServer && tx.Conn().IsClosed():
		return fmt.Errorf("%w: %w", errUnclearCause, err)
	case hasSQLState(err, "53400"): // configuration_limit_exceeded: a query for this event exceeded temp_file_limit; others may succeed
		return err
	case hasSQLState(err, "53", "58", "25006"): // 53: out of disk or connections; 58: I/O errors; 25006: a primary became a standby
		return fmt.Errorf("%w: %w", errOutage, err)
	}
	return err
}

// isOutage reports whether a call of one of the inbox's functions has failed because the database is down, full or a standby.
func isOutage(err error) bool {
	isFromServer := errors.As(err, new(*pgconn.PgError))
	return err != nil && !isFromServer || hasSQLState(err, "08", "57P", "53", "58", "25006") // as in classifyError
}

// hasSQLState reports whether err is a PostgreSQL error whose code begins with one of the prefixes. The codes and their classes are listed
// in appendix A of PostgreSQL's documentation.
func hasSQLState(err error, prefixes ...string) bool {
	var pg *pgconn.PgError
	ok := errors.As(err, &pg)
	return ok && slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(pg.Code, prefix) })
}
