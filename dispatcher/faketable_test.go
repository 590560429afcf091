package dispatcher

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// statementTime is how long each statement on a fakeTable takes.
const statementTime = time.Millisecond

// fakeTable is an outbox in memory, for tests of timing. It has an owner, new and due events, and gates. It has no ordering keys, pauses,
// locks or frontier: tests of these use PostgreSQL.
type fakeTable struct {
	mu        sync.Mutex
	owner     scanner.Owner // without ValidForSeconds
	expiresAt time.Time     // of the last heartbeat
	owners    []string      // the relays that have taken over, without those that have only renewed their term
	rows      []*fakeRow    // the index is the sequence number minus 1
	byID      map[uuid.UUID]*fakeRow

	// The results of CountDead and CountHeld. Tests of the log set them, independently of the rows.
	dead   *scanner.DeadEvents
	held   *scanner.HeldKeys
	pauses []string
}

type fakeRow struct {
	event.Event
	waitsFor  scanner.WaitsFor
	dueAt     time.Time
	term      scanner.Term // 0 unless it is claimed
	claimID   uuid.UUID
	takeovers int
	wake      string
}

// fakeSession is the access of one relay to a fakeTable.
type fakeSession struct {
	*fakeTable
	instance   string
	shortTries atomic.Int64  // number of claims with TryShort
	lookDelay  time.Duration // time from reading the owner until the relay has the result

	// fakeTable.mu guards these fields.
	fault      faultFunc
	statements map[string]int // how often each has begun
	scanTook   time.Duration
	report     event.Report // the last one that was saved
}

// faultFunc is called before each statement. It may delay the statement, and may return an error instead of it.
type faultFunc = func(ctx context.Context, statement string) error

// execute runs a statement, after the delay or instead of the error of the session's fault.
func (s *fakeSession) execute(ctx context.Context, name string, statement func() error) error {
	s.mu.Lock()
	s.statements[name]++
	fault := s.fault
	s.mu.Unlock()
	time.Sleep(statementTime)
	if fault != nil {
		if err := fault(ctx, name); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return statement()
}

// executeAsOwner is like execute, but returns scanner.ErrTermOver if term is over.
func (s *fakeSession) executeAsOwner(ctx context.Context, name string, term scanner.Term, statement func()) error {
	return s.execute(ctx, name, func() error {
		if s.owner.Term != term {
			return scanner.ErrTermOver
		}
		statement()
		return nil
	})
}

func (t *fakeTable) writeHeartbeat(validFor time.Duration) {
	t.expiresAt = time.Now().Add(validFor)
	t.owner.Heartbeat = t.expiresAt.UnixMilli()
}

func (s *fakeSession) ReadOwner(ctx context.Context) (owner scanner.Owner, err error) {
	err = s.execute(ctx, "read owner", func() error {
		owner = s.owner
		owner.ValidForSeconds = time.Until(s.expiresAt).Seconds()
		return nil
	})
	time.Sleep(s.lookDelay)
	return owner, err
}

func (s *fakeSession) TakeOver(ctx context.Context, previous scanner.Owner, term scanner.Term, validFor time.Duration) (ok bool, err error) {
	err = s.execute(ctx, "take over", func() error {
		hasRecovered := s.owner.Heartbeat != previous.Heartbeat && !s.expiresAt.Before(time.Now())
		ok = s.owner.Term == 0 || s.owner.Term == previous.Term && (term.IsOfSameRelay(previous.Term) || !hasRecovered)
		if !ok {
			return nil
		}
		if s.owner.Instance != s.instance {
			s.owners = append(s.owners, s.instance)
		}
		s.owner = scanner.Owner{Term: term, Instance: s.instance}
		s.writeHeartbeat(validFor)
		return nil
	})
	return ok, err
}

func (s *fakeSession) IsConnected(ctx context.Context, _ string) (bool, error) {
	return true, s.execute(ctx, "is connected", func() error { return nil })
}

func (s *fakeSession) Heartbeat(ctx context.Context, term scanner.Term, validFor time.Duration) error {
	return s.executeAsOwner(ctx, "heartbeat", term, func() { s.writeHeartbeat(validFor) })
}

func (s *fakeSession) Resign(ctx context.Context, term scanner.Term) (ok bool, err error) {
	err = s.executeAsOwner(ctx, "resign", term, func() { s.owner = scanner.Owner{Heartbeat: s.owner.Heartbeat} })
	return err == nil, err
}

func (s *fakeSession) Claim(ctx context.Context, _ *scanner.Frontier, r *scanner.Request) (claim scanner.Claim, err error) {
	err = s.executeAsOwner(ctx, "claim", r.Term, func() {
		if r.TryShort {
			s.shortTries.Add(1)
		}
		claim = scanner.Claim{ID: uuid.New(), State: s.state(&r.CommonArgs), LastSequence: int64(len(s.rows))}
		isFound := matcher(r.Search)
		for _, row := range s.rows {
			isNew := row.waitsFor == scanner.ForRelay
			switch {
			case row.term == r.Term, !isNew && !isFound(row):
			case len(claim.Events) < r.MaxEvents:
				claim.Events = append(claim.Events, row.claim(r.Term, claim.ID))
			case isNew:
				claim.MoreNew = true
			default:
				claim.MoreWaiting = true
			}
		}
	})
	return claim, err
}

// matcher returns a function that reports whether a search finds a waiting event. Call it for the events in their order.
func matcher(search scanner.Search) func(*fakeRow) bool {
	switch search := search.(type) {
	case scanner.LaneSearch:
		return func(row *fakeRow) bool { return row.waitsFor == search.Lane && !row.dueAt.After(time.Now()) }
	case scanner.GateSearch:
		ranges := map[gateID]*scanner.GateRange{}
		for _, r := range search {
			ranges[gateID{r.Cause, r.Type}] = &r
		}
		return func(row *fakeRow) bool {
			r := ranges[gateID{row.waitsFor, row.Type}]
			if r == nil || r.Count == 0 || row.Sequence < r.Start {
				return false
			}
			r.Count--
			return true
		}
	}
	return func(*fakeRow) bool { return false }
}

func (row *fakeRow) claim(term scanner.Term, claimID uuid.UUID) scanner.Claimed {
	if row.term != 0 && !row.term.IsOfSameRelay(term) {
		row.takeovers++
	}
	row.term = term
	row.claimID = claimID
	row.ClaimedAt = time.Now()
	row.LagAtClaim = time.Since(row.dueAt)
	return scanner.Claimed{Event: row.Event, WaitedFor: row.waitsFor, Takeovers: row.takeovers}
}

func (t *fakeTable) state(args *scanner.CommonArgs) scanner.State {
	state := scanner.State{DueIn: map[scanner.WaitsFor]time.Duration{}}
	for _, row := range t.rows {
		if row.term == args.Term || !slices.Contains(scanner.Lanes[:], row.waitsFor) {
			continue
		}
		dueIn := time.Until(row.dueAt)
		if first, ok := state.DueIn[row.waitsFor]; dueIn <= args.LookAhead && (!ok || dueIn < first) {
			state.DueIn[row.waitsFor] = dueIn
		}
	}
	return state
}

func (s *fakeSession) Mark(ctx context.Context, term scanner.Term, marks []*scanner.Mark) (unmarked map[uuid.UUID]error, err error) {
	unmarked = map[uuid.UUID]error{}
	if len(marks) == 0 {
		return unmarked, nil
	}
	err = s.execute(ctx, "mark", func() error {
		for _, m := range marks {
			row := s.byID[m.ID]
			if row.claimID != m.ClaimID || m.Status != event.Published && s.owner.Term != term {
				unmarked[m.ID] = scanner.ErrClaimLost
				continue
			}
			row.term = 0
			row.waitsFor = m.WaitsFor
			row.dueAt = time.Now().Add(m.Delay)
			row.wake = m.Wake
		}
		return nil
	})
	return unmarked, err
}

func (s *fakeSession) Scan(ctx context.Context, args *scanner.CommonArgs) (found *scanner.ScanResult, err error) {
	began := time.Now()
	err = s.executeAsOwner(ctx, "scan", args.Term, func() {
		s.scanTook = time.Since(began)
		found = &scanner.ScanResult{State: s.state(args)}
		for _, row := range s.rows {
			found.HasNew = found.HasNew || row.waitsFor == scanner.ForRelay && row.term != args.Term
			if row.waitsFor == scanner.ForDestination {
				found.Parked = []scanner.WaitsFor{scanner.ForDestination}
			}
		}
		if s.dead != nil {
			found.Parked = append(found.Parked, scanner.ForOperator)
		}
		if s.held != nil {
			found.Parked = append(found.Parked, scanner.ForKey)
		}
		found.Pauses = s.pauses
	})
	return found, err
}

func (s *fakeSession) FindParked(ctx context.Context, cause scanner.WaitsFor, after string) (groups []scanner.Parked, more bool, err error) {
	const pageSize = 1000
	err = s.execute(ctx, "find parked", func() error {
		first := map[string]int64{}
		if cause == scanner.ForKey {
			first["held"] = 0
		}
		for _, row := range slices.Backward(s.rows) {
			if row.waitsFor == cause && row.Type > after {
				first[row.Type] = row.Sequence
			}
		}
		for _, name := range slices.Sorted(maps.Keys(first))[:min(len(first), pageSize)] {
			groups = append(groups, scanner.Parked{Name: name, Sequence: first[name]})
		}
		return nil
	})
	return groups, len(groups) == pageSize, err
}

func (s *fakeSession) CountDead(ctx context.Context) (dead *scanner.DeadEvents, err error) {
	err = s.execute(ctx, "count dead", func() error {
		dead = s.dead
		return nil
	})
	return dead, err
}

func (s *fakeSession) CountHeld(ctx context.Context) (held *scanner.HeldKeys, err error) {
	err = s.execute(ctx, "count held", func() error {
		held = s.held
		return nil
	})
	return held, err
}

func (s *fakeSession) ScanDuration() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.scanTook
}

func (*fakeSession) Prune(context.Context) (scanner.PruneResult, time.Duration, error) {
	return scanner.PruneResult{}, time.Hour, nil
}

func (s *fakeSession) CountBacklog(context.Context) (events int, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.statements["count backlog"]++
	for _, row := range s.rows {
		if isUnpublished(row) {
			events++
		}
	}
	return events, nil
}

func (s *fakeSession) SaveReport(_ context.Context, report event.Report) ([]scanner.OtherRelay, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.report = report
	return nil, nil
}
