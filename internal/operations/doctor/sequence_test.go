package doctor

import (
	"fmt"
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
)

func TestSequenceThatWentBack(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, waits_for, published_at, finished_at)
		select 'a', '1', 't', '{}', %s from generate_series(1, %d)`
	const published = "'PUBLISHED', 'nothing', now(), clock_timestamp()"
	const maxRows = 10_000
	rowsRead := func() (n int) {
		const query = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relname = 'events'"
		if err := env.conn.QueryRow(t.Context(), query).Scan(&n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	for _, state := range []string{
		"'PENDING', 'relay', null, null", "'FAILED', 'time', null, null", "'PENDING', 'key', null, null", "'DEAD', 'operator', null, null", published,
	} {
		run := func(want setup.Level) setup.Finding {
			t.Helper()
			env.exec("begin") // the statistics are those of the transaction
			defer env.exec("commit")
			before := rowsRead()
			f, err := setup.CheckSequence(t.Context(), env.conn, "outbox")
			if n := rowsRead() - before; err != nil || f.Level != want || n > maxRows {
				t.Fatalf("%s: %+v, %v after %d rows; want %s", state, f, err, n, want)
			}
			return f
		}
		env.exec("truncate outbox.events", fmt.Sprintf(insert, state, 30_000), "analyze outbox.events")
		run(setup.OK)
		env.exec("alter sequence outbox.events_sequence_seq restart", fmt.Sprintf(insert, published, 2000))
		env.exec(run(setup.Failure).Remedy.Statement)
		run(setup.OK)
	}
}
