package scanner

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestFrontierAdvances(t *testing.T) {
	type look struct {
		snapshot      snapshot
		begun         int64
		last, claimed int64
		cut           bool
	}
	open := func(xids ...uint64) snapshot { return snapshot{xmax: 100, openXIDs: xids} }
	for _, test := range []struct {
		name  string
		looks []look
		next  int64
		open  map[uint64]int64
	}{
		{"an empty table", []look{{}}, 1, nil},
		{
			"what was claimed is passed, what was only handed out is not: its transaction may not be in the snapshot",
			[]look{{last: 9, claimed: 5}},
			6, nil,
		},
		{"what was handed out before the look before is passed", []look{{last: 9, claimed: 5}, {last: 12}}, 10, nil},
		{
			"a transaction that an earlier look did not see commits above what was handed out before that look",
			[]look{{last: 9, claimed: 9}, {last: 12, snapshot: open(7)}},
			10,
			map[uint64]int64{7: 10},
		},
		{
			"one that was open at the first look may commit anywhere",
			[]look{{last: 9, claimed: 9, snapshot: open(7)}, {last: 12}, {last: 12}},
			13, nil,
		},
		{
			"it keeps its position for as long as it is open",
			[]look{{snapshot: open(7)}, {last: 12, claimed: 12, snapshot: open(7)}, {last: 90, claimed: 90, snapshot: open(7, 8)}},
			91,
			map[uint64]int64{7: 1, 8: 13},
		},
		{
			"one that had begun beyond the snapshot's xmax is open too",
			[]look{{last: 9, claimed: 9}, {last: 12, snapshot: snapshot{xmax: 100}, begun: 2}},
			10,
			map[uint64]int64{100: 10, 101: 10},
		},
		{
			"too many of them, and it stays",
			[]look{{last: 9, claimed: 9}, {last: 5000, claimed: 5000, begun: 1001}},
			10,
			map[uint64]int64{},
		},
		{"a look that was cut short passes only what it claimed", []look{{last: 9, claimed: 5, cut: true}, {last: 9, claimed: 7, cut: true}}, 8, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := frontier{}
			for _, l := range test.looks {
				f = f.after(&poll{snapshot: l.snapshot, aboveXmax: l.begun, lastSequence: l.last, highestChanged: l.claimed, limited: l.cut})
			}
			if f.nextSequence != test.next {
				t.Errorf("the next claim starts at %d, want %d", f.nextSequence, test.next)
			}
			open := map[uint64]int64{}
			for xid, transaction := range f.openTransactions {
				open[xid] = transaction.lowestSequence
			}
			if test.open != nil && !maps.Equal(open, test.open) {
				t.Errorf("open transactions %v, want %v", open, test.open)
			}
		})
	}
}

// This test runs a model of PostgreSQL with random steps. Transactions get an id, then sequence numbers, and end in any order. Relays claim
// events, with other steps between the snapshot and the end of a claim. The frontier must never pass an event that a snapshot shows and
// that is not claimed.
func TestFrontierPassesNothingThatIsVisible(t *testing.T) {
	for seed := range uint64(500) {
		m := &model{random: rand.New(rand.NewPCG(seed, 0)), nextXid: 3, lastEnded: 2, rows: map[int64]*row{}}
		for range 1 + m.random.IntN(3) {
			m.relays = append(m.relays, &modelRelay{frontier: frontier{}})
		}
		for range 300 {
			m.step()
		}
		for len(m.transactions) > 0 {
			m.end(m.random.IntN(len(m.transactions)))
		}
		r := m.relays[0] // the other relays may be dead
		m.finish(r)
		for range 10 + 2*len(m.rows) { // enough claims for all events, although some find nothing
			m.begin(r)
			m.finish(r)
		}
		for sequence, row := range m.rows {
			if row.committed && !row.claimed {
				m.problem = fmt.Sprintf("event %d was committed and never claimed", sequence)
			}
		}
		if m.problem != "" {
			t.Fatalf("seed %d: %s", seed, m.problem)
		}
	}
}

type model struct {
	random       *rand.Rand
	nextXid      uint64
	lastEnded    uint64 // the highest xid that has ended
	sequence     int64
	transactions []*modelTransaction
	rows         map[int64]*row
	relays       []*modelRelay
	problem      string
}

type row struct{ committed, claimed bool }

type modelTransaction struct {
	xid  uint64
	rows []int64
}

type modelRelay struct {
	frontier frontier
	look     *modelLook // the claim that is under way, or nil
}

type modelLook struct {
	snapshot snapshot
	visible  []int64
	start    int64
	limit    int
	begun    int64
	last     int64
}

func (m *model) step() {
	switch m.random.IntN(10) {
	case 0, 1:
		m.transactions = append(m.transactions, &modelTransaction{xid: m.nextXid})
		m.nextXid++
	case 2, 3, 4:
		if len(m.transactions) > 0 {
			tx := m.transactions[m.random.IntN(len(m.transactions))]
			m.sequence++
			tx.rows = append(tx.rows, m.sequence)
			m.rows[m.sequence] = &row{}
		}
	case 5, 6:
		if n := len(m.transactions); n > 0 && m.random.IntN(8) < n { // so that some transactions stay open for long
			m.end(m.random.IntN(n))
		}
	default:
		r := m.relays[m.random.IntN(len(m.relays))]
		if r.look == nil {
			m.begin(r)
		} else {
			m.finish(r)
		}
	}
}

func (m *model) end(i int) {
	commit := m.random.IntN(5) > 0
	for _, sequence := range m.transactions[i].rows {
		m.rows[sequence].committed = commit
	}
	m.lastEnded = max(m.lastEnded, m.transactions[i].xid)
	m.transactions = slices.Delete(m.transactions, i, i+1)
}

// begin starts a claim. It takes a snapshot as PostgreSQL's GetSnapshotData does: xmax is one above the highest transaction id that has
// ended. It determines the start as statement/claim_new.sql does.
func (m *model) begin(r *modelRelay) {
	xmax := m.lastEnded + 1
	look := &modelLook{snapshot: snapshot{xmin: xmax, xmax: xmax}, start: r.frontier.nextSequence, limit: 1 + m.random.IntN(6)}
	for _, tx := range m.transactions {
		if tx.xid < xmax {
			look.snapshot.xmin = min(look.snapshot.xmin, tx.xid)
			look.snapshot.openXIDs = append(look.snapshot.openXIDs, tx.xid)
		}
	}
	for sequence, row := range m.rows {
		if row.committed {
			look.visible = append(look.visible, sequence)
		}
	}
	slices.Sort(look.visible)
	for xid, open := range r.frontier.openTransactions {
		if xid < xmax && !slices.Contains(look.snapshot.openXIDs, xid) {
			look.start = min(look.start, open.lowestSequence)
		}
	}
	look.begun, look.last = int64(m.nextXid-xmax), m.sequence
	r.look = look
}

// finish claims the events that the snapshot shows and that no other relay has claimed since. It checks that the frontier passes none of
// them.
func (m *model) finish(r *modelRelay) {
	look := r.look
	r.look = nil
	if look == nil {
		return
	}
	if m.random.IntN(2) == 0 { // PostgreSQL may read begun and last at any moment of the statement
		look.begun = int64(m.nextXid - look.snapshot.xmax)
	}
	if m.random.IntN(2) == 0 {
		look.last = m.sequence
	}
	var claimed int64
	n := 0
	for _, sequence := range look.visible {
		if sequence >= look.start && !m.rows[sequence].claimed && n < look.limit {
			m.rows[sequence].claimed = true
			claimed, n = sequence, n+1
		}
	}
	if n > 0 { // the claim is a transaction of its own
		m.lastEnded = m.nextXid
		m.nextXid++
	}
	cut := n == look.limit
	r.frontier = r.frontier.after(&poll{snapshot: look.snapshot, aboveXmax: look.begun, lastSequence: look.last, highestChanged: claimed, limited: cut})
	for _, sequence := range look.visible {
		if !m.rows[sequence].claimed && (!cut || sequence < r.frontier.nextSequence) {
			m.problem = fmt.Sprintf("a look saw event %d, did not claim it, and goes on at %d", sequence, r.frontier.nextSequence)
		}
	}
}
