package scanner

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/stack"
)

//test:slow needs PgBouncer
func TestLockedOutboxBehindAPoolerKeepsNoConnection(t *testing.T) {
	t.Parallel()
	db := newTable(t)
	locker := db.connect()
	pooler, err := stack.StartPgbouncer(t.Context(), db.url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pooler.Close() })
	db.url = pooler.URL
	s := db.scannerWith(false, defaults())
	db.insert(3)
	if n := db.ownWith(s, FirstTerm()).markAll(nil, published); n != 3 || !s.db.behindPooler.Load() {
		t.Errorf("%d of 3 events were published; the pooler was detected: %t", n, s.db.behindPooler.Load())
	}
	const known, unknown = "select 1 from outbox.events", "select 2 from outbox.events"
	if _, err := exec(t.Context(), s.queryOnce(kindEvents), known, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := locker.Exec(t.Context(), "begin; lock outbox.events, outbox.schema_version"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*statementTimeout)
	defer cancel()
	for i, text := range []string{known, known, unknown} {
		if _, err := exec(ctx, s.queryOnce(kindEvents), text, nil); !isLockTimeout(err) {
			t.Errorf("statement %d returns %v", i, err)
		}
	}
	readBoth := func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, known+", outbox.schema_version").Scan(nil)
	}
	if err := s.Check(ctx, statementTimeout, readBoth); !isLockTimeout(err) {
		t.Errorf("Check returns %v", err)
	}
	if err := s.CheckAtStart(ctx, statementTimeout, readBoth); !isLockTimeout(err) {
		t.Errorf("CheckAtStart returns %v", err)
	}
}
