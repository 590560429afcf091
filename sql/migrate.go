package sql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// While a migration waits for a table's lock, PostgreSQL makes all writers wait behind it. So it waits only briefly, and tries again.
const (
	// The first attempt waits for minLockTimeout. The wait doubles if the transactions in its way have ended before the next attempt,
	// because many short ones may overlap.
	minLockTimeout = 100 * time.Millisecond
	maxLockTimeout = 2 * time.Second
	// MigrationRetryInterval is the time to wait after [ErrLocked].
	MigrationRetryInterval = 500 * time.Millisecond
	// While the same transactions stay open, as during a backup, the next attempt comes only after longTransactionInterval.
	longTransactionInterval = 10 * time.Second
)

// ErrLocked means that other transactions are in the way of a migration, which can be tried again.
var ErrLocked = errors.New("other transactions hold locks that the migration needs")

// Migrate creates the schema if it does not exist, and applies the migrations that it lacks. It repairs a schema that was copied or
// renamed, and does not change one whose version is newer than this build. If other transactions are in the way, it tries again until ctx
// is done. Migrate calls progress, which may be nil, with a line of text for each step and before it waits.
//
// Several processes may call Migrate at the same time. conn must not be in a transaction. It may lead to a pooler in transaction mode
// (see [Database]). If the schema belongs to another program or to an untrusted role, Migrate changes nothing, and returns an error.
func Migrate(ctx context.Context, conn *pgx.Conn, schema string, progress func(line string)) error {
	m := &Migrator{Schema: schema, Progress: progress}
	for {
		if err := m.Try(ctx, conn); !errors.Is(err, ErrLocked) {
			return err
		}
		if !chans.Sleep(ctx, MigrationRetryInterval, nil) {
			return fmt.Errorf("migrating schema %q: %w: %w", schema, ErrLocked, context.Cause(ctx))
		}
	}
}

// Migrator does the work of [Migrate] in single attempts, so that the caller can migrate other schemas in between. Only one goroutine at a
// time may use it.
type Migrator struct {
	Schema   string
	Progress func(line string) // may be nil

	lockTimeout time.Duration // of the last attempt
	failedAt    time.Time     // when the last attempt has failed because of a lock; zero if none has
	blockers    []lockHolder  // the transactions that held a lock during all of that attempt
	announced   int32         // the last version whose migration Progress was told of
}

// lockHolder is a row of the statement FindLockHolders.
type lockHolder struct{ ID, Description string }

// Try applies the missing migrations, or returns [ErrLocked] within a few seconds. Then call it again after [MigrationRetryInterval].
func (m *Migrator) Try(ctx context.Context, conn *pgx.Conn) error {
	if err := CheckSchemaName(m.Schema); err != nil {
		return fmt.Errorf("schema %q: %w", m.Schema, err)
	}
	before, err := m.findLockHolders(ctx, conn)
	if err != nil {
		return err
	}
	if len(alsoIn(before, m.blockers)) == 0 {
		m.lockTimeout = min(max(2*m.lockTimeout, minLockTimeout), maxLockTimeout)
	} else if time.Since(m.failedAt) < longTransactionInterval {
		return ErrLocked
	}
	if err := m.applyMissing(ctx, conn); !isLockFailure(err) {
		return err
	}
	after, err := m.findLockHolders(ctx, conn)
	if err != nil {
		return err
	}
	m.failedAt, m.blockers = time.Now(), alsoIn(after, before)
	if len(m.blockers) > 0 {
		after = m.blockers
	}
	m.report("schema %s: waiting for %s; writers go on until the next attempt", m.Schema, describeHolders(after))
	return ErrLocked
}

// appliedByAnother is the format of a line of progress. Its arguments are the schema and the version.
const appliedByAnother = "schema %s: another process has applied version %d meanwhile"

// lacksTable is the format of the problem of a schema whose table was dropped. Its argument is the quoted schema.
const lacksTable = "has parts of an outbox, but no table events: rename it back, or restore it from a backup; " +
	"in a test database you can delete everything in the schema with `drop schema %s cascade`, and migrate again"

// applyMissing applies the missing migrations. In an upgrade each has a transaction of its own, so that it keeps its locks only briefly.
func (m *Migrator) applyMissing(ctx context.Context, conn *pgx.Conn) error {
	found, err := m.readSchema(ctx, conn)
	switch {
	case err != nil:
		return err
	case found.LacksTable:
		return refuse(m.Schema, lacksTable, quoteName(m.Schema))
	case found.Version > Version() && found.needsRepair(m.Schema):
		return refuse(m.Schema, "was copied or renamed, and only a build that knows its version %d can repair it", found.Version)
	case found.Version > Version():
		m.report("schema %s has version %d, which is newer than this program's %d: it stays as it is", m.Schema, found.Version, Version())
	case found.needsRepair(m.Schema):
		// The repair is wrapped like the next migration, so it does nothing if another process has upgraded the schema meanwhile.
		repair := migrationStatement(m.Schema, found.Version+1, m.lockTimeout, repairStatements(m.Schema, found.Version))
		if _, err := m.execute(ctx, conn, found.Version, repair); err != nil {
			return err
		}
		m.report("schema %s was copied or renamed: repaired its functions, which named schema %s", m.Schema, *found.NameInFunctions)
	case found.Version == Version() && m.announced == Version():
		m.report(appliedByAnother, m.Schema, Version())
	case found.Version == Version():
		m.report("schema %s is up to date, version %d", m.Schema, Version())
	}
	if found.Version == 0 { // in one transaction, so that no relay finds the new outbox with an old version
		return m.advance(ctx, conn, 0, Version())
	}
	for from := found.Version; from < Version(); from++ {
		if err := m.advance(ctx, conn, from, from+1); err != nil {
			return err
		}
	}
	return nil
}

// advance applies the migrations between two versions in one transaction. It leaves out those that another process has applied.
func (m *Migrator) advance(ctx context.Context, conn *pgx.Conn, from, to int32) error {
	var statements string
	for version := from + 1; version <= to; version++ {
		if version > m.announced {
			m.announced = version
			m.report("schema %s: applying version %d, %s", m.Schema, version, path.Base(migrations[version-1]))
		}
		statements += migrationStatement(m.Schema, version, m.lockTimeout, migrationBody(m.Schema, version))
	}
	hasChanged, err := m.execute(ctx, conn, from, statements)
	if err == nil && !hasChanged {
		m.report(appliedByAnother, m.Schema, to)
	}
	return err
}

// execute runs statements in one transaction, and reports whether they have changed anything. from is the version that an error names.
func (m *Migrator) execute(ctx context.Context, conn *pgx.Conn, from int32, statements string) (bool, error) {
	// One message is one transaction, so no lock is kept if this process freezes. With a stricter isolation level, the statement
	// would not see the work of a migration that it has waited for.
	const isolation, hasWritten = "set transaction isolation level read committed;\n", "select pg_catalog.pg_current_xact_id_if_assigned() is not null"
	results, err := conn.PgConn().Exec(ctx, isolation+statements+hasWritten).ReadAll()
	if err != nil {
		return false, fmt.Errorf("migrating schema %q from version %d: %w", m.Schema, from, err)
	}
	return string(results[len(results)-1].Rows[0][0]) == "t", nil
}

// readSchema returns what the schema contains. It waits at most m.lockTimeout for a lock.
func (m *Migrator) readSchema(ctx context.Context, conn *pgx.Conn) (found schemaContents, err error) {
	begin := fmt.Sprintf("begin isolation level read committed; set local lock_timeout = %d", m.lockTimeout.Milliseconds())
	err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) (err error) {
		found, err = readSchema(ctx, tx, m.Schema)
		return err
	})
	return found, err
}

func (m *Migrator) findLockHolders(ctx context.Context, conn *pgx.Conn) ([]lockHolder, error) {
	holders, err := QueryAll(ctx, conn, ForDatabase().FindLockHolders, pgx.StrictNamedArgs{"schema": m.Schema}, pgx.RowToStructByName[lockHolder])
	if err != nil {
		return nil, fmt.Errorf("looking for locks in schema %q: %w", m.Schema, err)
	}
	return holders, nil
}

func (m *Migrator) report(format string, args ...any) {
	if m.Progress != nil {
		m.Progress(fmt.Sprintf(format, args...))
	}
}

// alsoIn returns those of holders that are also in others.
func alsoIn(holders, others []lockHolder) []lockHolder {
	return slices.DeleteFunc(slices.Clone(holders), func(h lockHolder) bool {
		return !slices.ContainsFunc(others, func(other lockHolder) bool { return other.ID == h.ID })
	})
}

// describeHolders names the oldest holder, and counts the others.
func describeHolders(holders []lockHolder) string {
	switch len(holders) {
	case 0:
		return "a transaction that has just ended, or that changes the schema itself (see pg_stat_activity)"
	case 1:
		return holders[0].Description
	}
	return fmt.Sprintf("%s and %d more", holders[0].Description, len(holders)-1)
}

// isLockFailure reports whether a statement has failed because another transaction holds a lock.
func isLockFailure(err error) bool {
	return ErrorCode(err) == "55P03" || ErrorCode(err) == "40P01" // lock_not_available, deadlock_detected
}

// migrationBody returns the statements that lead to a version from the one before. They fail if the outbox needs a repair first.
func migrationBody(schema string, version int32) string {
	data := templateData(schema)
	body := render(migrations[version-1], data)
	if version > 1 {
		return render("require_repaired.sql", data) + body
	}
	return body
}

// migrationStatement returns the statement that executes body if the schema has the version before this one. The statement
// fails if it has to wait longer than lockTimeout for a lock.
func migrationStatement(schema string, version int32, lockTimeout time.Duration, body string) string {
	data := templateData(schema)
	data["version"], data["body"], data["lock_timeout"] = version, body, lockTimeout.Milliseconds()
	data["lacks_table_literal"] = quoteLiteral(fmt.Sprintf(lacksTable, quoteName(schema)))
	return render("apply_migration.sql", data)
}

// PrintMigrations writes the SQL of all migrations to w, without connecting to a database. Like Migrate, this SQL applies only the migrations
// that the schema lacks. It neither begins nor ends a transaction, so other migration tools can run it in theirs. It fails if it
// has to wait two seconds for a lock.
func PrintMigrations(w io.Writer, schema string) error {
	if err := CheckSchemaName(schema); err != nil {
		return fmt.Errorf("schema %q: %w", schema, err)
	}
	for version := int32(1); version <= Version(); version++ {
		if _, err := io.WriteString(w, migrationStatement(schema, version, maxLockTimeout, migrationBody(schema, version))); err != nil {
			return err
		}
	}
	return nil
}
