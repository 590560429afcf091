// Package scanner reads and changes the outbox table for the relay: it claims events, marks them with their outcomes, takes over
// the events of dead relays, and deletes old events. It does not send events to RabbitMQ, and does not decide when to poll the table.
//
// A claim reserves events for one relay until they are marked or taken over. A relay can change a claimed event only while the event
// belongs to its claim. Claims and marks are committed without waiting for the disk. If the server crashes, the last of them may be lost,
// and these events are sent again. All times are those of the database's clock, unless a comment says otherwise.
package scanner

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Options configure a Scanner. All fields are required, except those of type bool.
type Options struct {
	Name              string // of the outbox, for event.Event.Outbox
	Schema            string
	Instance          string        // this relay's name in its reports and in the timelines of events
	Lease             time.Duration // how long a claim is valid if it is not renewed
	MaxAttempts       int           // maximum number of attempts to publish an event before it becomes DEAD
	MaxEventBytes     int           // the contents of larger events are not read (event.Event.Oversize)
	Retention         time.Duration // how long PUBLISHED events are kept; if 0, they are deleted at once
	ContinueAfterDead bool          // whether events are published although an earlier one with the same ordering key is DEAD
}

// Scanner works on one outbox table. Only one goroutine at a time may call the Claim methods, and the same holds for each of Prune,
// Sweep, TakeOver, ResumeEvents and MoveBookmarks. Any goroutine may call the other methods. The Scanner starts no goroutine.
type Scanner struct {
	opts       Options
	statements *sql.Statements
	numbered   sync.Map // a numberedStatement for the text of each statement that was executed
	db         *Database
	usage      usage

	descriptions sync.Map // a *pgconn.StatementDescription for the text of each statement that was executed behind a pooler

	frontier       frontier                 // where the next claim begins its search; only for the goroutine that claims
	scanned        atomic.Pointer[poll]     // the result of Scan, until the next claim uses it
	sharedFrontier atomic.Pointer[frontier] // a copy for other goroutines

	epoch atomic.Int64 // the Database's epoch in which the frontier was found; -1 after SearchFromStart

	inFlight    inFlight
	absentSince map[int32]time.Time // since when TakeOver has missed the presence locks of other relays, by this machine's clock

	pauses         string      // the pauses that the last claim of new events has seen
	lastResumed    pausedEvent // where the next call of ResumeEvents continues
	candidateLimit candidateLimit
	pruner         pruner
	sweep          sweep
	busyKeys       chan string // ordering keys whose bookmarks should be moved
	refused        refusedEvents
	maxCounted     int // the gauges count up to this many events in each state, and estimate the rest
}

// New returns a Scanner for an outbox of db. An outbox can have only one Scanner of the same Database at a time. Call Close after
// the last use.
func New(db *Database, opts Options) (*Scanner, error) {
	statements, err := sql.ForRelay(opts.Schema)
	if err != nil {
		return nil, err
	}
	s := &Scanner{db: db, opts: opts, statements: statements, candidateLimit: newCandidateLimit(), busyKeys: make(chan string, 100), maxCounted: 50_000}
	s.pruner = pruner{query: s.query, statements: statements, retention: opts.Retention, stepSize: maxPruneStep}
	if db.sharing != nil {
		s.usage.conns, s.usage.pinned = make(semaphore, maxConnsOfOutbox), db.sharing.pins.assign()
	}
	s.setFrontier(frontier{})
	return s, nil
}

// Close leaves the Scanner's part of the connection pool to other outboxes. It may be called only once.
func (s *Scanner) Close() {
	if s.db.sharing != nil {
		s.db.sharing.pins.unassign(s.usage.pinned)
	}
}

// SearchFromStart makes the next claim search the indexes from their start, instead of from where the last claim ended. Call it if there
// may be events that earlier claims could not see.
func (s *Scanner) SearchFromStart() { s.epoch.Store(-1) }

// isFrontierValid reports whether the next claim can continue where the last one ended.
func (s *Scanner) isFrontierValid() bool { return s.epoch.Load() == s.db.epoch.Load() }
