// Package scanner reads and changes the outbox table for the relay: it claims events, marks them with their outcomes, takes over
// the events of dead relays, and deletes old events. It does not send events to RabbitMQ, and does not decide when to poll the table.
//
// A claim reserves events for one relay until they are marked or taken over. A relay can change a claimed event only while the event
// belongs to its claim. Claims and marks are committed without waiting for the disk. If the server crashes, the last of them may be lost,
// and these events are sent again. All times are those of the database's clock, unless a comment says otherwise.
package scanner

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/sql"
)

// Options configure a Scanner. All fields are required, except those of type bool.
type Options struct {
	Schema            string
	Instance          string        // this relay's name in its reports and in the timelines of events
	Lease             time.Duration // how long a claim is valid if it is not renewed
	MaxAttempts       int           // maximum number of attempts to publish an event before it becomes DEAD
	MaxEventBytes     int           // the contents of larger events are not read (event.Event.Oversize)
	Retention         time.Duration // how long PUBLISHED events are kept; if 0, they are deleted at once
	ContinueAfterDead bool          // whether events are published although an earlier one with the same ordering key is DEAD
	BehindPooler      bool          // whether a pooler in transaction mode is between relay and server; pgbouncer is detected automatically
}

// Scanner works on one outbox table. Only one goroutine at a time may call the Claim methods, and the same holds for each of Prune,
// Sweep, TakeOver, ResumeEvents and MoveBookmarks. Any goroutine may call the other methods. The Scanner starts no goroutine, but its
// connection pool does.
type Scanner struct {
	opts       Options
	statements *sql.Statements
	numbered   sync.Map // a numberedStatement for the text of each statement that was executed
	pool       *pgxpool.Pool

	behindPooler atomic.Bool // whether a pooler in transaction mode is between this process and the server
	asciiOnly    atomic.Bool // whether to store only ASCII, because the database's encoding lacks some characters of Unicode

	frontier       frontier                 // where the next claim begins its search; only for the goroutine that claims
	scanned        atomic.Pointer[poll]     // the result of Scan, until the next claim uses it
	sharedFrontier atomic.Pointer[frontier] // a copy for other goroutines

	searchFromStart atomic.Bool  // whether SearchFromStart was called after the last claim
	statsResetTime  atomic.Value // when PostgreSQL last reset its statistics, as text; it changes if the server crashes or is replaced

	presence    presence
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

// MinConns is the minimum size of a Scanner's connection pool. Three tasks use it all the time: claims, marks and releases. The rest is for
// renewals, takeovers and about a dozen other jobs, which run one statement at a time, and rarely together. No connection is reserved: if
// all are in use, statements wait in the order of their arrival.
const MinConns = 8

// New returns a Scanner with a connection pool of its own. The pool connects when it is first used. Call Close to close it.
func New(ctx context.Context, poolConfig *pgxpool.Config, opts Options) (*Scanner, error) {
	statements, err := sql.ForRelay(opts.Schema)
	if err != nil {
		return nil, err
	}
	s := &Scanner{opts: opts, statements: statements, candidateLimit: newCandidateLimit(), busyKeys: make(chan string, 100), maxCounted: 50_000}
	s.pruner = pruner{query: s.query, statements: statements, retention: opts.Retention, stepSize: maxPruneStep}
	s.presence.number = 1 + rand.Int32N(math.MaxInt32)
	s.setFrontier(frontier{})
	s.behindPooler.Store(opts.BehindPooler)
	poolConfig = poolConfig.Copy()
	poolConfig.MaxConns = max(poolConfig.MaxConns, MinConns)
	// Do not ping the server before each statement, because that would double the number of round trips.
	poolConfig.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	beforeConnect := poolConfig.BeforeConnect
	poolConfig.BeforeConnect = func(ctx context.Context, connConfig *pgx.ConnConfig) error {
		if s.behindPooler.Load() { // which does not support prepared statements
			connConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
		}
		if beforeConnect != nil {
			return beforeConnect(ctx, connConfig)
		}
		return nil
	}
	poolConfig.AfterConnect = s.inspectServer
	// If inspectServer has closed the connection, the pool opens another one.
	poolConfig.PrepareConn = func(_ context.Context, conn *pgx.Conn) (bool, error) { return !conn.IsClosed(), nil }
	if s.pool, err = pgxpool.NewWithConfig(ctx, poolConfig); err != nil {
		return nil, fmt.Errorf("preparing connections to PostgreSQL: %w", err)
	}
	return s, nil
}

// Pool returns the connection pool, so that the caller can execute other statements. Scanner.Close closes the pool.
func (s *Scanner) Pool() *pgxpool.Pool { return s.pool }

// BehindPooler reports whether the connections so far have led through a pooler in transaction mode.
func (s *Scanner) BehindPooler() bool { return s.behindPooler.Load() }

// Close closes the connection pool.
func (s *Scanner) Close() { ClosePool(s.pool) }

// closeTimeout is the time that ClosePool waits for the server to close its side of the connections.
const closeTimeout = time.Second

// ClosePool closes the connections of a pool. If the server does not answer, ClosePool returns after closeTimeout. The pool's own Close
// would wait for 15 seconds.
func ClosePool(pool *pgxpool.Pool) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		pool.Close()
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout):
	}
}

// SearchFromStart makes the next claim search the indexes from their start, instead of from where the last claim ended. Call it if there
// may be events that earlier claims could not see.
func (s *Scanner) SearchFromStart() { s.searchFromStart.Store(true) }

// Notify sends a notification to the sessions that listen on channel.
func (s *Scanner) Notify(ctx context.Context, channel, payload string) error {
	if _, err := s.pool.Exec(ctx, "select pg_catalog.pg_notify($1, $2)", channel, payload); err != nil {
		return fmt.Errorf("sending a notification: %w", err)
	}
	return nil
}
