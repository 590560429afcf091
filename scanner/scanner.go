// Package scanner runs the relay's statements on the outbox: it finds, locks and writes. The package dispatcher decides when to call it,
// and what becomes of each event.
//
// Claims and marks are committed without waiting for the disk. If the server crashes, the last of them may be lost, and these events are
// sent again. All times are those of the database's clock, unless a comment says otherwise.
package scanner

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/sql"
)

// Options configure a Scanner. All fields are required, except those of type bool.
type Options struct {
	Name              string // of the outbox, for event.Event.Outbox
	Schema            string
	Instance          string        // this relay's name as the owner, in its reports, and in the timelines of events
	Lease             time.Duration // time after which a claim has expired
	MaxEventBytes     int           // the contents of larger events are not read (event.Event.Oversize)
	Retention         time.Duration // how long PUBLISHED events are kept
	ContinueAfterDead bool          // whether a DEAD event lets the later ones of its ordering key pass
}

// Scanner works on one outbox. Only one goroutine at a time may call Claim or TakeOver, and the same holds for Scan, FindParked,
// CountDead, CountHeld or CountBacklog, and for Prune. Any goroutine may call the other methods. The Scanner starts no goroutine.
type Scanner struct {
	opts       Options
	statements *sql.Statements
	db         *Database

	numbered     sync.Map // a numberedStatement for the text of each statement that was executed
	descriptions sync.Map // a *pgconn.StatementDescription for the text of each statement that was executed unprepared

	source       string        // for event.Event.Source; read for each term, because the outbox may have been replaced
	claimTimeout time.Duration // of the next claim
	pruner       pruner
	maxCounted   int // the gauges count up to this many events in each state, and estimate the rest

	scanDuration   atomic.Int64  // in nanoseconds; see ScanDuration
	scanTimeout    time.Duration // of each statement of the current scan
	minScanTimeout time.Duration // lower limit of scanTimeout
}

// New returns a Scanner for an outbox of db.
func New(db *Database, opts Options) *Scanner {
	statements := sql.ForRelay(opts.Schema)
	s := &Scanner{
		db:             db,
		opts:           opts,
		statements:     statements,
		claimTimeout:   statementTimeout,
		scanTimeout:    statementTimeout,
		minScanTimeout: statementTimeout,
		maxCounted:     20_000,
	}
	s.pruner = pruner{query: s.query(kindPrune), statements: statements, retention: opts.Retention, stepSize: maxPruneStep}
	return s
}

// OtherRelay is another running relay of the outbox.
type OtherRelay struct {
	Instance string
	Routing  event.Routing
}

// SaveReport saves the report in the database. It replaces the last report of this relay. It returns the other relays
// whose reports do not have exactly the same Routing.
func (s *Scanner) SaveReport(ctx context.Context, report event.Report) ([]OtherRelay, error) {
	args := namedArgs{"relay": s.opts.Instance, "report": report}
	others, err := queryAll(ctx, s.query(kindMonitoring), pgx.RowToStructByName[OtherRelay], s.statements.SaveReport, args)
	if err != nil {
		return nil, fmt.Errorf("writing a report: %w", err)
	}
	return others, nil
}
