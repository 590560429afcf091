package scanner

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

// Settings of the database must not affect the relay's sessions nor, with a pooler, its transactions.
func TestSettingsForOthersDoNotReachAStatement(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	database := one[string](table, "select quote_ident(current_database())")
	table.exec("alter database " + database + " set default_transaction_isolation = serializable")
	if one[int](table, "select current_setting('server_version_num')::int") >= 170000 {
		table.exec("alter database " + database + " set transaction_timeout = '1min'")
	}
	const query = `select current_setting('transaction_isolation'), coalesce(current_setting('transaction_timeout', true), '0'), current_setting('enable_seqscan')`
	for _, pooled := range []bool{false, true} {
		s := table.scannerWith(pooled, defaults())
		for range 2 {
			var isolation, timeout, seqscan string
			err := s.query(kindEvents)(t.Context(), query, nil, func(rows pgx.Rows) error {
				_, err := pgx.ForEachRow(rows, []any{&isolation, &timeout, &seqscan}, func() error { return nil })
				return err
			})
			if err != nil || isolation != "read committed" || timeout != "0" || seqscan != "off" {
				t.Errorf("pooled %t: isolation %q, timeout %q, enable_seqscan %q, %v", pooled, isolation, timeout, seqscan, err)
			}
		}
	}
}
