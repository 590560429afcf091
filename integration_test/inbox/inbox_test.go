package inbox_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox-relay/outbox-relay/inbox"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

func TestFirstSeenIsRolledBackWithItsTransaction(t *testing.T) {
	t.Parallel()
	const schema inbox.Schema = `it's "odd"`
	pool := newPool(t, stacktest.NewDatabase(t))
	conn, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	err = sql.Migrate(t.Context(), conn.Conn(), string(schema), nil)
	conn.Release()
	if err != nil {
		t.Fatal(err)
	}
	db := stdlib.OpenDBFromPool(pool)
	defer func() { _ = db.Close() }()
	for name, ask := range map[string]func(consumer string, id uuid.UUID, commit bool) (bool, error){
		"pgx": func(consumer string, id uuid.UUID, commit bool) (first bool, err error) {
			tx, err := pool.Begin(t.Context())
			if err != nil {
				return false, err
			}
			defer func() { _ = tx.Rollback(t.Context()) }()
			if first, err = schema.FirstSeen(t.Context(), tx, consumer, id); err == nil && commit {
				err = tx.Commit(t.Context())
			}
			return first, err
		},
		"database/sql": func(consumer string, id uuid.UUID, commit bool) (first bool, err error) {
			tx, err := db.BeginTx(t.Context(), nil)
			if err != nil {
				return false, err
			}
			defer func() { _ = tx.Rollback() }()
			if first, err = schema.FirstSeenSQL(t.Context(), tx, consumer, id); err == nil && commit {
				err = tx.Commit()
			}
			return first, err
		},
	} {
		id := uuid.New()
		for i, step := range []struct {
			consumer            string
			commit, firstWanted bool
		}{{"billing", false, true}, {"billing", true, true}, {"billing", true, false}, {"stock", true, true}} {
			if first, err := ask(step.consumer, id, step.commit); err != nil || first != step.firstWanted {
				t.Errorf("%s, step %d: %v, %v", name, i, first, err)
			}
		}
	}
}

func TestMissingInboxIsExplained(t *testing.T) {
	t.Parallel()
	pool := newPool(t, stacktest.NewDatabase(t))
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := inbox.FirstSeen(t.Context(), tx, "billing", uuid.New())
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "`outbox-relay migrate`") {
		t.Error(err)
	}
}

func TestNewNamesEveryWrongField(t *testing.T) {
	t.Parallel()
	_, err := inbox.New(inbox.Options{AMQPURLs: []string{"http://guest:secret@nowhere"}, BackoffMax: -1, Retention: 1})
	if err == nil {
		t.Fatal("no error")
	}
	for _, field := range []string{
		"Name", "AMQPURLs[0]", "Queue", "Database", "Schema", "Handle", "DeadLetterExchange", "Workers", "MaxAttempts",
		"BackoffBase", "BackoffMax", "Timeout", "Retention", "Logger",
	} {
		if !strings.Contains(err.Error(), field+" ") {
			t.Errorf("%s is not named", field)
		}
	}
	if strings.Contains(err.Error(), "secret") {
		t.Error("the error shows a password")
	}
	o := inbox.DefaultOptions()
	o.Name, o.AMQPURLs, o.Queue, o.DeadLetterExchange = "billing", []string{"amqp://localhost"}, "billing", "dead"
	o.Handle, o.Database = effect, nobody{}
	if _, err := inbox.New(o); err != nil {
		t.Error(err)
	}
	for _, prefetch := range []int{o.Workers - 1, 65536} { // AMQP would treat the second value as 0, which means no limit
		o.Prefetch = prefetch
		if _, err := inbox.New(o); err == nil || !strings.Contains(err.Error(), "Prefetch") {
			t.Error(err)
		}
	}
}

type nobody struct{}

func (nobody) Begin(context.Context) (pgx.Tx, error) { panic("not to be called") }
