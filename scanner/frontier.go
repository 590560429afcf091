package scanner

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgtype/zeronull"
)

// ErrWentBack means that the sequence of the events or the database's clock has gone back, so that the Frontier is no longer valid.
var ErrWentBack = errors.New("the sequence of the events or the database's clock has gone back")

// maxTransactionsAboveXmax is the maximum number of open transactions that the frontier remembers in addition to those in the snapshot. If
// there are more, the frontier does not move. This happens only if a transaction has that many savepoints, because each has an id.
const maxTransactionsAboveXmax = 1000

// Frontier says how far the claims of a term have searched. The next claim continues there, so that it does not read the index entries of
// finished events, which remain while an old snapshot is open. The zero value searches from the start.
//
// A transaction that is still open may commit events behind the frontier. But it gets its id before its first sequence number (see the
// order of the columns in the migration), and before it reads the clock to make an event due. So if it had not begun when a claim took its
// snapshot, its events come after everything that was assigned before that snapshot. The frontier remembers this position for each open
// transaction, and the first claim that sees the transaction ended starts there.
//
// This does not hold if somebody changes these columns by hand, or if the sequence has a cache. Then only a scan finds the events.
type Frontier struct {
	nextNew int64                 // sequence number from which the next claim searches for new events
	lanes   map[WaitsFor]position // where it searches for due events
	open    map[uint64]position   // for the id (xid) of each transaction that may be open: the lowest position of its events
	floor   position              // the same for all transactions that began after the snapshot of the last claim

	lastSequence int64 // the sequence's value after that snapshot
	sequenceFile uint32
}

// position is a time and a sequence number.
type position struct {
	time     time.Time
	sequence int64
}

// searchTime returns the time at which a search from p begins. The zero time stands for -infinity, because people may set available_at to that.
func (p position) searchTime() pgtype.Timestamptz {
	if p.time.IsZero() {
		return pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
	}
	return pgtype.Timestamptz{Time: p.time, Valid: true}
}

// summaryRow contains what a claim or a scan has seen. A scan sets only the first group of fields.
type summaryRow struct {
	isOwner       bool
	now           time.Time
	pauses        []string
	headLanes     []string // the lanes with events, and the position of the first event in each
	headTimes     []time.Time
	headSequences []int64
	firstNew      int64 // sequence number of the first new event that is left; 0 if there is none

	snapshot       string // the text of a pg_snapshot, such as 10:20:10,14,15
	aboveXmax      int64  // number of open transactions that the snapshot does not list, because their ids are at or above its xmax
	lastSequence   int64  // last sequence number that was assigned; 0 if there is none
	sequenceFile   uint32 // number of the sequence's file, which changes when the sequence is restarted
	highestClaimed int64
}

// columns returns the fields of seen by the names of their columns.
func (seen *summaryRow) columns() columns {
	return columns{
		"is_owner": &seen.isOwner, "now": &seen.now, "pauses": &seen.pauses, "first_new": (*zeronull.Int8)(&seen.firstNew),
		"head_lanes": &seen.headLanes, "head_times": &seen.headTimes, "head_sequences": &seen.headSequences,
		"snapshot": &seen.snapshot, "above_xmax": &seen.aboveXmax, "last_sequence": &seen.lastSequence, "sequence_file": &seen.sequenceFile,
	}
}

func (seen *summaryRow) state() State {
	state := State{Pauses: seen.pauses, DueIn: map[WaitsFor]time.Duration{}}
	for i, lane := range seen.headLanes {
		state.DueIn[WaitsFor(lane)] = seen.headTimes[i].Sub(seen.now)
	}
	return state
}

// openXIDs returns the ids of the transactions that may have been open when the snapshot was taken.
func (seen *summaryRow) openXIDs() (xids []uint64) {
	for field := range strings.FieldsFuncSeq(seen.snapshot, func(r rune) bool { return r == ':' || r == ',' }) {
		xid, _ := strconv.ParseUint(field, 10, 64) // PostgreSQL has written the text
		xids = append(xids, xid)
	}
	xmax := xids[1]
	for i := range uint64(max(seen.aboveXmax, 0)) {
		xids = append(xids, xmax+i)
	}
	return xids[2:] // without xmin and xmax
}

// args returns the arguments of a claim or a scan that come from the frontier and from v.
func (f *Frontier) args(v *CommonArgs) namedArgs {
	xids := slices.AppendSeq([]uint64{}, maps.Keys(f.open)) // not nil, which would be NULL
	return namedArgs{
		"term": v.Term, "look_ahead": v.LookAhead, "skipped_ids": column(v.SkippedIDs, pgUUID),
		"next_new": f.nextNew, "open_xids": xids,
		"open_sequences": column(xids, func(xid uint64) int64 { return f.open[xid].sequence }),
		"open_times":     column(xids, func(xid uint64) time.Time { return f.open[xid].time }),
		"lanes":          column(Lanes[:], func(lane WaitsFor) string { return string(lane) }),
		"lane_times":     column(Lanes[:], func(lane WaitsFor) pgtype.Timestamptz { return f.lanes[lane].searchTime() }),
		"lane_sequences": column(Lanes[:], func(lane WaitsFor) int64 { return f.lanes[lane].sequence }),
	}
}

// commonLanePosition returns the position at which the searches of all lanes begin. ok is false if they differ, because an event is due.
func (f *Frontier) commonLanePosition() (p position, ok bool) {
	p = f.lanes[Lanes[0]]
	for _, lane := range Lanes {
		if !f.lanes[lane].time.Equal(p.time) {
			return position{}, false
		}
	}
	return p, true
}

// check returns an error if a claim shows that the frontier is no longer valid.
func (f *Frontier) check(seen *summaryRow) error {
	wasRestarted := f.sequenceFile != 0 && f.sequenceFile != seen.sequenceFile // it may have reached its old value again
	switch {
	case !seen.isOwner:
		return ErrTermOver
	case wasRestarted || seen.lastSequence < f.lastSequence:
		return fmt.Errorf("%w (the sequence is at %d)", ErrWentBack, seen.lastSequence)
	case seen.now.Before(f.floor.time):
		return fmt.Errorf("%w (the clock, by %s)", ErrWentBack, f.floor.time.Sub(seen.now))
	}
	return nil
}

// advance moves the frontier after a claim.
func (f *Frontier) advance(seen *summaryRow) {
	if seen.aboveXmax <= maxTransactionsAboveXmax {
		open := map[uint64]position{}
		for _, xid := range seen.openXIDs() {
			lowest, isKnown := f.open[xid]
			if !isKnown {
				lowest = f.floor
			}
			open[xid] = lowest
		}
		// seen.lastSequence may have been assigned after the snapshot, so it counts only next time. Copied events may have higher numbers.
		assigned := min(max(f.lastSequence, seen.highestClaimed), seen.lastSequence)
		f.open = open
		f.floor = position{seen.now, assigned + 1}
		f.lastSequence = seen.lastSequence
		f.nextNew = f.floor.sequence
		f.lanes = map[WaitsFor]position{}
		for _, lane := range Lanes {
			f.lanes[lane] = position{time: seen.now}
		}
	}
	f.sequenceFile = seen.sequenceFile
	f.moveBack(seen)
}

// moveBack makes sure that the next claim finds the events that seen describes.
func (f *Frontier) moveBack(seen *summaryRow) {
	if seen.firstNew > 0 {
		f.nextNew = min(f.nextNew, seen.firstNew)
	}
	for i, name := range seen.headLanes {
		lane, head := WaitsFor(name), position{seen.headTimes[i], seen.headSequences[i]}
		if start, ok := f.lanes[lane]; ok && cmp.Or(head.time.Compare(start.time), cmp.Compare(head.sequence, start.sequence)) < 0 {
			f.lanes[lane] = head
		}
	}
}

// Include moves the frontier back to the events that a scan has found.
func (f *Frontier) Include(found *ScanResult) { f.moveBack(&found.seen) }
