package main

import (
	"context"
	"os"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestPlaceOrder(t *testing.T) {
	ctx, tx := context.Background(), begin(t) // rolled back when the test ends
	if err := placeOrder(ctx, tx, "42"); err != nil {
		t.Fatal(err)
	}

	type event struct{ Type, AggregateID, Payload string }
	rows, _ := tx.Query(ctx, "select event_type, aggregate_id, payload from outbox.events where created_at = now() order by sequence")
	got, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	if want := []event{{"order.placed", "42", `{"id": "42", "total": 99}`}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("enqueued %v, want %v (error: %v)", got, want, err)
	}
}

// begin returns a transaction that is rolled back when the test ends.
func begin(t *testing.T) pgx.Tx {
	t.Helper()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(ctx) })
	tx, err := conn.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return tx
}
