package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
	Timeout time.Duration         // for summarizing all outboxes; one outbox gets a third of it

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

// Summarize returns a summary of each outbox, the worst first. Concurrent calls share one result, so that together they use only one
// connection to each database. Callers must not change the result.
func (d *Directory) Summarize(ctx context.Context) []Summary {
	result, _, _ := d.reads.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.Timeout)
		defer cancel()
		outboxes := d.List()
		summaries := make([]Summary, len(outboxes))
		toRead := map[*pgxpool.Pool][]*Summary{}
		for i, o := range outboxes {
			summaries[i] = o.summarizeOutages()
			if o.DB != nil && o.DatabaseProblem == "" {
				toRead[o.DB] = append(toRead[o.DB], &summaries[i])
			}
		}
		var readers sync.WaitGroup
		for db, ofDatabase := range toRead {
			readers.Go(func() { d.readDatabase(ctx, db, ofDatabase) })
		}
		readers.Wait()
		slices.SortFunc(summaries, CompareWorstFirst)
		return summaries, nil
	})
	return result.([]Summary)
}

// summarizeOutages returns a summary with the problems that the relay knows.
func (o *ServedOutbox) summarizeOutages() Summary {
	s := NewSummary(o.Name, o.Schema)
	switch {
	case o.DatabaseProblem != "":
		s.AddProblem(Failing, "PostgreSQL: "+o.DatabaseProblem)
	case o.BrokerProblem != "":
		s.AddProblem(Failing, "RabbitMQ: "+o.BrokerProblem)
	case o.ListenerProblem != "":
		s.AddProblem(Warning, "listener "+o.ListenerProblem)
	}
	return s
}

// readDatabase adds the counts to the summaries of one database.
func (d *Directory) readDatabase(ctx context.Context, db sql.Database, summaries []*Summary) {
	var databaseErr error // set if the whole database fails; the remaining outboxes are then skipped
	read := func(s *Summary) error {
		if databaseErr != nil {
			return databaseErr
		}
		ctx, cancel := context.WithTimeout(ctx, d.Timeout/3)
		defer cancel()
		err := CheckNotLocked(ctx, db, s.Schema)
		if err == nil {
			return s.read(ctx, db)
		}
		if _, isLocked := errors.AsType[*LockError](err); !isLocked {
			databaseErr = err
		}
		return err
	}
	for _, s := range summaries {
		switch err := read(s); {
		case err == nil:
		case ctx.Err() != nil:
			s.AddProblem(Warning, "not read, because the other outboxes of its database took too long")
		case errors.Is(err, context.DeadlineExceeded):
			s.AddProblem(Failing, "PostgreSQL did not answer in time")
		default:
			s.AddProblem(Failing, err.Error())
		}
	}
}

// read reads the parts of the status that a summary needs, which is much cheaper than ReadStatus.
func (s *Summary) read(ctx context.Context, db sql.Database) error {
	o, err := New(db, s.Schema)
	if err != nil {
		return err
	}
	status, err := o.readCounts(ctx, countLimits{events: maxCountedEvents / 10, keys: 1000})
	if err != nil {
		return err
	}
	s.SetCounts(status)
	return nil
}

// LockError means that a table of an outbox can't be used, because another transaction has locked it or waits to do so.
type LockError struct {
	Table  string
	Holder string // such as "pid 123"
}

func (e *LockError) Error() string { return "table " + e.Table + " is locked by " + e.Holder }

// CheckNotLocked returns a *LockError at once if users of the outbox would have to wait for a lock. Waiting with a timeout instead would
// take too long, because one transaction may have locked hundreds of outboxes.
func CheckNotLocked(ctx context.Context, db sql.Database, schema string) error {
	lock, err := sql.QueryOne(ctx, db, sql.ForDatabase().FindLock, pgx.StrictNamedArgs{"schema": schema}, pgx.RowToStructByName[LockError])
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("looking for locks: %w", err)
	}
	return &lock
}
