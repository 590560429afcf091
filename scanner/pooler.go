package scanner

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
)

// queryBehindPooler executes a statement. It also applies sessionSettings, in the same transaction and the same round trip.
func (d *Database) queryBehindPooler(ctx context.Context, conn *pgx.Conn, text string, values []any, read func(pgx.Rows) error) error {
	// If a statement is new or has failed, pgx first has it described in a transaction without the settings, and so without a lock timeout.
	described := d.describedStatements(conn)
	if !described[text] {
		if err := d.checkTableLocks(ctx, conn, text); err != nil {
			return err
		}
	}
	batch := &pgx.Batch{}
	batch.Queue("set transaction_isolation = 'read committed'") // must be the first statement; set_config can't set this
	batch.Queue(d.localSettingsSQL)
	batch.Queue(text, values...).Query(func(rows pgx.Rows) error { return readAndClose(rows, read) })
	err := conn.SendBatch(ctx, batch).Close()
	described[text] = err == nil
	return err
}

// describedStatements returns the set of statements whose descriptions pgx has cached for conn. The caller keeps it up to date.
func (d *Database) describedStatements(conn *pgx.Conn) map[string]bool {
	const key = "outbox-relay: described statements"
	data := conn.PgConn().CustomData()
	described, ok := data[key].(map[string]bool)
	if !ok || len(described) >= d.maxDescribed {
		described = map[string]bool{}
		data[key] = described
	}
	return described
}

// checkTableLocks returns a lock timeout if a table of a statement is locked, or an error if conn is lost. It only has the statement parsed.
// It does nothing unless many outboxes share connections to a pooler, whose sessions have no lock timeout.
func (d *Database) checkTableLocks(ctx context.Context, conn *pgx.Conn, text string) error {
	if d.sharing == nil || !d.behindPooler.Load() {
		return nil
	}
	pipeline := conn.PgConn().StartPipeline(ctx)
	pipeline.SendQueryParams(d.localSettingsSQL, nil, nil, nil, nil)
	pipeline.SendPrepare("", text, nil)
	err := pipeline.Sync()
	if err = cmp.Or(err, pipeline.Close()); isLockTimeout(err) || conn.IsClosed() {
		return err
	}
	return nil
}
