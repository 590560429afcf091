package scanner

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
)

// ErrTermOver means that this relay no longer owns the outbox. Another one has taken over, or PostgreSQL has crashed or failed over.
var ErrTermOver = errors.New("this relay no longer owns the outbox")

// Term identifies the time for which one relay owns an outbox without interruption. The upper 32 bits are random, and identify the relay.
// The lower ones count its terms. 0 means none.
type Term int64

// FirstTerm returns the first term of a relay. Add 1 for the next.
func FirstTerm() Term { return Term(1+rand.Int64N(math.MaxInt32)) << 32 }

// IsOfSameRelay reports whether two terms belong to the same relay.
func (t Term) IsOfSameRelay(other Term) bool { return t>>32 == other>>32 }

// Owner describes the relay that owns an outbox.
type Owner struct {
	Term            Term
	Instance        string
	Heartbeat       int64   // changes with each heartbeat
	ValidForSeconds float64 // time until the last heartbeat expires; negative if it has
}

// ReadOwner returns the owner of the outbox.
func (s *Scanner) ReadOwner(ctx context.Context) (Owner, error) {
	owners, err := queryAll(ctx, s.query(kindHeartbeat), pgx.RowToStructByName[Owner], s.statements.ReadOwner, nil)
	if err != nil {
		return Owner{}, fmt.Errorf("reading the owner of the outbox: %w", err)
	}
	return owners[0], nil
}

// TakeOver begins a term, and writes its first heartbeat, which expires after validFor. previous is the result of
// ReadOwner. TakeOver returns false if another relay was quicker, if the owner has written a valid heartbeat meanwhile,
// or if a statement of the previous term is still running. If that statement waits for its relay, TakeOver ends its
// session, so that the next call succeeds.
func (s *Scanner) TakeOver(ctx context.Context, previous Owner, term Term, validFor time.Duration) (ok bool, err error) {
	args := namedArgs{
		"previous": previous.Term, "previous_heartbeat": previous.Heartbeat,
		"term": term, "relay": s.opts.Instance, "valid_for": validFor,
	}
	ids, err := queryAll(ctx, s.queryOnce(kindEvents), pgx.RowTo[string], s.statements.TakeOver, args)
	if isLockTimeout(err) {
		_, err = exec(ctx, s.queryOnce(kindEvents), s.statements.EndFrozenOwner, nil)
	}
	if err != nil {
		return false, fmt.Errorf("taking over the outbox: %w", err)
	}
	if len(ids) == 0 {
		return false, nil
	}
	s.source = s.opts.Name + "/" + ids[0]
	return true, nil
}

// IsConnected reports whether another relay has a session in the database. A relay with this relay's name has none, because it was an earlier
// process.
func (s *Scanner) IsConnected(ctx context.Context, instance string) (bool, error) {
	if instance == s.opts.Instance {
		return false, nil
	}
	rows, err := queryAll(ctx, s.queryOnce(kindMonitoring), pgx.RowTo[bool], s.statements.IsConnected, namedArgs{"relay": instance})
	if err != nil {
		return false, fmt.Errorf("looking for the sessions of relay %s: %w", instance, err)
	}
	return rows[0], nil
}

// Heartbeat writes a heartbeat that expires after validFor, which may be negative. It returns ErrTermOver, and writes nothing, if the term is
// over.
func (s *Scanner) Heartbeat(ctx context.Context, term Term, validFor time.Duration) error {
	written, err := exec(ctx, s.queryOnce(kindHeartbeat), s.statements.Heartbeat, namedArgs{"term": term, "valid_for": validFor})
	if err == nil && written == 0 {
		err = ErrTermOver
	}
	if err != nil {
		return fmt.Errorf("writing the heartbeat: %w", err)
	}
	return nil
}

// Resign ends a term. ok is false if it was over already.
func (s *Scanner) Resign(ctx context.Context, term Term) (ok bool, err error) {
	deleted, err := exec(ctx, s.queryOnce(kindEvents), s.statements.Resign, namedArgs{"term": term})
	if err != nil {
		return false, fmt.Errorf("giving up the outbox: %w", err)
	}
	return deleted > 0, nil
}
