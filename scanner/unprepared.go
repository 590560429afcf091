package scanner

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// queryUnprepared executes a statement without leaving anything in the session. Except for the first time, that takes
// one round trip. Behind a pooler it also applies the session's settings, in the same transaction.
func (s *Scanner) queryUnprepared(ctx context.Context, conn *pgx.Conn, text string, values []any, read func(pgx.Rows) error) (err error) {
	cached, _ := s.descriptions.Load(text)
	description, ok := cached.(*pgconn.StatementDescription)
	if !ok {
		if description, err = describe(ctx, conn, text); err != nil {
			return err
		}
		s.descriptions.Store(text, description)
	}
	var params pgx.ExtendedQueryBuilder
	if err := params.Build(conn.TypeMap(), description, values); err != nil {
		return err
	}
	batch := &pgconn.Batch{}
	resultIndex := 0
	if s.db.behindPooler.Load() {
		batch.ExecParams("set transaction_isolation = 'read committed'", nil, nil, nil, nil) // must be the first statement; set_config can't set this
		batch.ExecParams(localSettingsSQL, nil, nil, nil, nil)
		resultIndex = 2
	}
	batch.ExecParams(text, params.ParamValues, description.ParamOIDs, params.ParamFormats, params.ResultFormats)
	results := conn.PgConn().ExecBatch(ctx, batch)
	for i := 0; results.NextResult(); i++ {
		if i == resultIndex {
			err = readAndClose(pgx.RowsFromResultReader(conn.TypeMap(), results.ResultReader()), read)
		} else {
			_, _ = results.ResultReader().Close() // results.Close returns the error
		}
	}
	if err = cmp.Or(results.Close(), err); err != nil {
		s.descriptions.Delete(text) // a migration may have changed the types
	}
	return err
}

// describe returns the types of a statement's parameters and columns, without executing it. pgx would ask for them in a transaction without
// the settings, and so with the user's search_path and without a lock timeout.
func describe(ctx context.Context, conn *pgx.Conn, text string) (description *pgconn.StatementDescription, err error) {
	pipeline := conn.PgConn().StartPipeline(ctx)
	pipeline.SendQueryParams(localSettingsSQL, nil, nil, nil, nil)
	pipeline.SendPrepare("", text, nil)
	for err = pipeline.Sync(); err == nil && description == nil; {
		var result any
		result, err = pipeline.GetResults()
		switch result := result.(type) {
		case *pgconn.ResultReader:
			_, err = result.Close()
		case *pgconn.StatementDescription:
			description = result
		}
	}
	return description, cmp.Or(err, pipeline.Close())
}
