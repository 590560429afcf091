package connection

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox-relay/outbox-relay/sql"
)

// sessionParams are the PostgreSQL parameters (such as DateStyle) that pgx and this program's SQL rely on. Each connection sets them, so
// that the defaults of the role, the database and the server do not matter. Poolers in transaction mode support them, too.
var sessionParams = map[string]string{
	"client_encoding":             "UTF8",
	"DateStyle":                   "ISO",
	"standard_conforming_strings": "on",
}

// PrepareSessions changes c so that its connections have the settings that this program's SQL needs. If c has a hook AfterConnect, that
// runs first.
func PrepareSessions(c *pgx.ConnConfig) {
	if c.RuntimeParams == nil {
		c.RuntimeParams = map[string]string{}
	}
	maps.Copy(c.RuntimeParams, sessionParams)
	first := c.AfterConnect
	c.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		// pgx's ConnectTimeout does not cover this hook. But a pooler accepts connections even if the server behind it is frozen.
		ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.ConnectTimeout, Timeout))
		defer cancel()
		if first != nil {
			if err := first(ctx, conn); err != nil {
				return err
			}
		}
		// The search_path and the encoding depend on the database, so sessionParams can't contain them.
		if err := sql.SetSearchPath(ctx, conn); err != nil {
			return err
		}
		return disableTextConversion(ctx, conn)
	}
}

// disableTextConversion turns off the conversion of text if the encoding of the database is SQL_ASCII. Such a database may contain text
// that is not valid UTF-8, and PostgreSQL would refuse to send it to a client whose encoding is UTF-8.
func disableTextConversion(ctx context.Context, conn *pgconn.PgConn) error {
	if conn.ParameterStatus("server_encoding") != "SQL_ASCII" {
		return nil
	}
	if err := conn.Exec(ctx, "set client_encoding to 'SQL_ASCII'").Close(); err != nil {
		return fmt.Errorf("setting the encoding of the connection: %w", err)
	}
	return nil
}
