package scanner

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// frontier is the sequence number up to which claims have searched the index of new events. The next claim continues there, so that it does
// not read the same index entries again. But transactions that are still open may later commit events below the frontier. So the struct
// also contains these transactions.
//
// This works because of two facts. A transaction gets its id before its first sequence number (see the order of the columns in
// sql/migration/001_schema.sql), and sequence numbers only grow. So if a transaction had not begun when a claim took its snapshot, all its
// events get higher sequence numbers than those that were assigned before that snapshot.
//
// A claim therefore moves the frontier above all events that it saw. It also remembers each transaction that may be open, with the lowest
// sequence number that this transaction can still commit. The first claim whose snapshot shows that the transaction has ended starts from
// that number. So a transaction that is open for hours costs an entry in a map, but does not slow down claims.
//
// The same works for the index of due events, with times instead of sequence numbers: a transaction gets its id before it reads the clock,
// and never makes an event due in the past.
//
// The facts do not hold if somebody changes these columns by hand, if the sequence has a cache, if the sequence or the clock was set back,
// or if a standby was promoted that had not received everything. Then only a claim from the start of the indexes finds the events.
//
// The zero value searches from the start. A copy stays valid, because the map is replaced and never changed.
type frontier struct {
	nextSequence     int64                      // sequence number from which the next claim searches
	oldest           int64                      // lowest sequence number in the index of new events, including claimed ones
	claimedEnd       int64                      // new events with this or a higher sequence number are probably not claimed yet
	due              lanePositions              // first position in each lane of the index of due events
	openTransactions map[uint64]openTransaction // the transactions that may still be open, by their ids (xid)
	polledAt         time.Time                  // when the last claim began that moved the frontier
	sequenceFile     uint32                     // poll.sequenceFile of the last claim

	assignedBeforeSnapshot int64 // highest sequence number that was certainly assigned before the snapshot of the last claim
	lastAssigned           int64 // highest value that a claim has read from the sequence; it may have been assigned after the snapshot
}

// timePosition is a position in an index on a time and the sequence number.
type timePosition struct {
	time     time.Time
	sequence int64
}

// lanePositions contains a position for each Lane.
type lanePositions [len(laneNames)]timePosition

// openTransaction says where to search for the events of a transaction after it has ended.
type openTransaction struct {
	lowestSequence int64     // lowest sequence number that its new events can have
	earliestDue    time.Time // earliest time at which its other events can be due
}

// poll describes the database at the time of a claim of new events, and what the claim did.
type poll struct {
	now            time.Time
	snapshot       snapshot
	aboveXmax      int64         // number of open transactions that the snapshot does not list, because their ids are at or above its xmax
	lastSequence   int64         // last sequence number that was assigned to an event; 0 if there is none
	sequenceFile   uint32        // number of the sequence's file, which changes when the sequence is restarted
	oldest         int64         // lowest sequence number in the index of new events; 0 if there is none
	due            lanePositions // first event in each lane of the index of due events; zero if there is none
	highestChanged int64         // highest sequence number of the events that the claim changed; 0 if there are none
	limited        bool          // whether the claim may have left events, because its limit was reached
}

// snapshot tells which transactions had ended at one moment. All transactions with an id below xmin had ended. All with an id at or above
// xmax were still open, or had not begun. Of the transactions in between, only those in openXIDs were still open.
type snapshot struct {
	xmin, xmax uint64
	openXIDs   []uint64
}

// parseSnapshot reads the text of a pg_snapshot, such as 10:20:10,14,15.
func parseSnapshot(text string) (snapshot, error) {
	var xids []uint64
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ':' || r == ',' }) {
		xid, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return snapshot{}, fmt.Errorf("reading the snapshot: %w", err)
		}
		xids = append(xids, xid)
	}
	if len(xids) < 2 {
		return snapshot{}, fmt.Errorf("snapshot %q lacks xmin or xmax", text)
	}
	return snapshot{xmin: xids[0], xmax: xids[1], openXIDs: xids[2:]}, nil
}

// withOpenTransactions adds the transactions that may still be open to args, each with the positions from which to search if it has ended.
func (f *frontier) withOpenTransactions(args namedArgs) namedArgs {
	xids, sequences, times := []uint64{}, []int64{}, []time.Time{} // pgx would send nil as NULL
	for xid, t := range f.openTransactions {
		xids, sequences, times = append(xids, xid), append(sequences, t.lowestSequence), append(times, t.earliestDue)
	}
	args["open_xids"], args["open_sequences"], args["open_times"] = xids, sequences, times
	return args
}

// withLane adds a lane to args, with the position from which to search it.
func (f *frontier) withLane(lane Lane, args namedArgs) namedArgs {
	args["lane"], args["due_from"], args["due_sequence"] = laneNames[lane], f.due[lane].time, f.due[lane].sequence
	return args
}

// withLanes adds all lanes to args, with the positions from which to search them.
func (f *frontier) withLanes(args namedArgs) namedArgs {
	times, sequences := make([]time.Time, len(f.due)), make([]int64, len(f.due))
	for lane, position := range f.due {
		times[lane], sequences[lane] = position.time, position.sequence
	}
	args["lanes"], args["due_froms"], args["due_sequences"] = laneNames[:], times, sequences
	return args
}

// lowestSequence returns the lowest sequence number at which a new event may still appear. It is below the frontier while a transaction is
// open that may commit events there.
func (f *frontier) lowestSequence() int64 {
	lowest := f.nextSequence
	for _, t := range f.openTransactions {
		lowest = min(lowest, t.lowestSequence)
	}
	return lowest
}

// maxTransactionsAboveXmax is the maximum number of open transactions that the frontier remembers in addition to those in the snapshot. If
// there are more, the frontier does not move. This happens only if a transaction has that many savepoints, because each has an id.
const maxTransactionsAboveXmax = 1000

// isAheadOf reports whether the sequence or the clock has gone back since an earlier claim. This happens after `truncate ... restart
// identity`, or if events were copied into the table without setting the sequence.
func (f *frontier) isAheadOf(p *poll) bool {
	wasRestarted := f.sequenceFile != 0 && f.sequenceFile != p.sequenceFile // it may have reached its old value again
	return wasRestarted || p.lastSequence > 0 && p.lastSequence < max(f.lastAssigned, f.assignedBeforeSnapshot) || p.now.Before(f.polledAt)
}

// after returns the frontier after a claim of new events.
func (f *frontier) after(p *poll) frontier {
	next := *f
	next.sequenceFile = p.sequenceFile
	if p.aboveXmax <= maxTransactionsAboveXmax {
		next.openTransactions, next.polledAt = f.openAfter(p), p.now
		next.assignedBeforeSnapshot = max(f.assignedBeforeSnapshot, f.lastAssigned, p.highestChanged)
		next.lastAssigned = max(f.lastAssigned, p.lastSequence)
		next.nextSequence = next.assignedBeforeSnapshot + 1
		if p.limited {
			next.nextSequence = p.highestChanged + 1
		}
		next.oldest = next.nextSequence
		for lane := range next.due {
			next.due[lane] = timePosition{time: p.now}
		}
	}
	next.includeOldest(p)
	next.claimedEnd = max(next.nextSequence, p.highestChanged+1)
	if !p.limited { // other relays have claimed the rest
		next.claimedEnd = max(next.claimedEnd, p.lastSequence+1, p.oldest+maxTakenOver) // oldest is higher if the sequence was set back
	}
	return next
}

// includeOldest makes sure that the positions of the oldest events are not after those that p has found.
func (f *frontier) includeOldest(p *poll) {
	if p.oldest > 0 {
		f.oldest = min(f.oldest, p.oldest)
	}
	for lane, first := range p.due {
		if !first.time.IsZero() && first.time.Before(f.due[lane].time) {
			f.due[lane] = first
		}
	}
}

// moveBack lets the next claim search from the oldest events that a scan has found.
func (f *frontier) moveBack(scan *poll) {
	f.includeOldest(scan)
	f.nextSequence = min(f.nextSequence, f.oldest)
}

// nearStart is like lowestSequence, but ignores transactions that are so old that a search for their events would be slow.
func (f *frontier) nearStart() int64 {
	const maxDistance = 250
	start := f.nextSequence
	for _, t := range f.openTransactions {
		if t.lowestSequence >= f.nextSequence-maxDistance {
			start = min(start, t.lowestSequence)
		}
	}
	return start
}

// openAfter returns the transactions that may still be open after a claim.
func (f *frontier) openAfter(p *poll) map[uint64]openTransaction {
	open := map[uint64]openTransaction{}
	remember := func(xid uint64) {
		t, known := f.openTransactions[xid]
		if !known { // the transaction began after the snapshot of the previous claim
			t = openTransaction{f.assignedBeforeSnapshot + 1, f.polledAt}
		}
		open[xid] = t
	}
	for _, xid := range p.snapshot.openXIDs {
		remember(xid)
	}
	for i := range uint64(max(p.aboveXmax, 0)) {
		remember(p.snapshot.xmax + i)
	}
	return open
}
