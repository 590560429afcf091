package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/singleflight"

	"github.com/outbox-relay/outbox-relay/sql"
)

// ServedOutbox is one of the many outboxes of a running relay.
type ServedOutbox struct {
	Name, Schema string
	DB           *pgxpool.Pool // shared by the outboxes of a database; nil if the schema must not be read, as DatabaseProblem explains

	// The relay's problems with this outbox; each is empty if there is none.
	DatabaseProblem, BrokerProblem, ListenerProblem string
}

// Directory gives the HTTP API and the operations page access to the many outboxes of a running relay. It has no state per outbox.
// Several goroutines may use it.
type Directory struct {
	List    func() []ServedOutbox // returns the current outboxes, without asking a server
	Timeout time.Duration         // for reading all outboxes; one outbox gets a third of it

	reads singleflight.Group
}

// Find returns the outbox with a name, and whether there is one.
func (d *Directory) Find(name string) (ServedOutbox, bool) {
	for _, o := range d.List() {
		if o.Name == name {
			return o, true
		}
	}
	return ServedOutbox{}, false
}

// Reading is the result of reading one of the outboxes of a Directory.
type Reading struct {
	ServedOutbox
	Status *Status // only the counts, pauses, relays and consumers; nil if Err is set, or if the relay has a DatabaseProblem
	Err    error
}

// Read counts the events of each outbox, which is much cheaper than ReadStatus. Concurrent calls share one result, so that together they use
// only one connection to each database. Callers must not change the result.
func (d *Directory) Read(ctx context.Context) []Reading {
	result, _, _ := d.reads.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.Timeout)
		defer cancel()
		outboxes := d.List()
		readings := make([]Reading, len(outboxes))
		byDatabase := map[*pgxpool.Pool][]*Reading{}
		for i, o := range outboxes {
			if readings[i].ServedOutbox = o; o.DB != nil && o.DatabaseProblem == "" {
				byDatabase[o.DB] = append(byDatabase[o.DB], &readings[i])
			}
		}
		var readers sync.WaitGroup
		for _, ofDatabase := range byDatabase {
			readers.Go(func() {
				for _, r := range ofDatabase {
					r.Status, r.Err = r.readCounts(ctx, d.Timeout/3)
				}
			})
		}
		readers.Wait()
		return readings, nil
	})
	return result.([]Reading)
}

func (s *ServedOutbox) readCounts(ctx context.Context, timeout time.Duration) (*Status, error) {
	if ctx.Err() != nil {
		return nil, errors.New("not read, because the other outboxes of its database took too long")
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := CheckNotLocked(ctx, s.DB, s.Schema, false); err != nil {
		return nil, err
	}
	o := New(s.DB, s.Schema)
	status, err := o.readCounts(ctx, countLimits{events: maxCountedEvents / 10, keys: 1000})
	if err != nil {
		return nil, err
	}
	if status.Relays, err = ConnectedRelays(ctx, s.DB, s.Schema); err != nil {
		return nil, err
	}
	if err := status.readInbox(ctx, o); err != nil {
		return nil, err
	}
	return status, nil
}

// LockError means that a table of an outbox can't be used, because another transaction has locked it or waits to do so.
type LockError struct {
	Table  string
	Holder string // such as "pid 123"
}

func (e *LockError) Error() string { return "table " + e.Table + " is locked by " + e.Holder }

// CheckNotLocked returns a *LockError at once if readers of the outbox, or with toWrite writers, would have to wait for a lock. Waiting with a
// timeout instead would take too long, because one transaction may have locked hundreds of outboxes.
func CheckNotLocked(ctx context.Context, db sql.Database, schema string, toWrite bool) error {
	return checkTablesNotLocked(ctx, db, schema, []string{"events", "schema_version", "pauses", "relays", "owner", "audit"}, toWrite)
}

// checkTablesNotLocked is like CheckNotLocked, for the given tables and views of the schema.
func checkTablesNotLocked(ctx context.Context, db sql.Database, schema string, tables []string, toWrite bool) error {
	args := pgx.StrictNamedArgs{"schema": schema, "tables": tables, "to_write": toWrite}
	lock, err := sql.QueryOne(ctx, db, sql.ForDatabase().FindLock, args, pgx.RowToStructByName[LockError])
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("looking for locks: %w", err)
	}
	return &lock
}
