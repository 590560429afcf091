package dispatcher

import (
	"math"

	"github.com/outbox-relay/outbox-relay/scanner"
)

const (
	// maxQueue is the number of events of an ordering key that wait in memory. Further ones are held in the table, so that a slow key can't
	// fill the window.
	maxQueue = 50
	// maxKeyStarts is the number of busy keys for which the loop remembers how far they have come.
	maxKeyStarts = 200
)

// keys keeps the order of the events with the same ordering key (docs/design.md, "Order"; ordering.pml is a model of it).
//
// Claims find the events of a key in order. So each earlier event is finished, is in flight, was skipped, or waits in the table.
type keys struct {
	active   map[string]*key     // the keys with events in flight, or with skipped ones
	sendable []*key              // the keys whose queue the loop sends next
	toSearch map[string]struct{} // keys whose held events may be free to go on
	starts   map[string]int64    // for busy keys: a sequence number below which none of their events waits; see moveStart
}

// key is the state of an active ordering key.
type key struct {
	name      string
	events    int       // number of its events that are in flight or skipped
	queue     []*flight // events that wait in memory, in the order in which they are sent
	isSending bool      // whether a batch of its events is out, or is about to be sent
	stop      int64     // lowest sequence number of its events that were skipped or have to wait; all later ones are held

	// If both are true when the key is released, the loop searches for its held events.
	hasMoved  bool // whether one of its events was sent or passed over
	hasWaited bool // whether one of its events has waited in the table, or has to
}

func newKeys() keys {
	return keys{active: map[string]*key{}, toSearch: map[string]struct{}{}, starts: map[string]int64{}}
}

// acquire returns the state of a key, and keeps it until release is called.
func (ks *keys) acquire(name string) *key {
	if ks.active[name] == nil {
		ks.active[name] = &key{name: name, stop: math.MaxInt64}
	}
	ks.active[name].events++
	return ks.active[name]
}

// release forgets a key after its last event. From then on the table tells whether its events have to wait.
func (ks *keys) release(k *key) {
	k.events--
	if k.events > 0 {
		return
	}
	delete(ks.active, k.name)
	if k.hasMoved && k.hasWaited {
		ks.toSearch[k.name] = struct{}{}
	}
}

// stopAt holds the events of a key that come after a sequence number.
func (ks *keys) stopAt(k *key, sequence int64) {
	k.stop = min(k.stop, sequence)
	k.hasWaited = true
	if start, ok := ks.starts[k.name]; ok {
		ks.starts[k.name] = min(start, sequence)
	}
}

// passOver is called for an event that is not sent now, and that may not hold its key in the table afterwards.
//
// The later events are held for the moment all the same. A claim tells only the last earlier event that holds the key. If that is this one,
// it may hide another that still waits. When the key is released, a search finds out whether they can go on.
func (ks *keys) passOver(k *key, sequence int64) {
	k.hasMoved = true
	ks.stopAt(k, sequence)
}

// mustWaitForKey reports whether a claimed event has to be held in the table.
//
// It is enough to look at the last earlier event that holds the key. If that one is in flight, it has passed the same test. Either it is
// sent before f, or it has set the key's stop.
func (t *term) mustWaitForKey(f *flight) bool {
	earlierWaitsInTable := f.Earlier.Valid && t.inFlight[f.Earlier.UUID] == nil
	earlierHasStopped := f.Sequence > f.key.stop
	isQueueFull := len(f.key.queue) >= maxQueue
	return earlierWaitsInTable || earlierHasStopped || isQueueFull
}

// enqueue lets an event be sent after the events of its key that are in flight.
func (t *term) enqueue(f *flight) {
	t.keys.moveStart(f)
	k := f.key
	k.queue = append(k.queue, f)
	k.hasMoved = true
	if f.HoldsKey {
		k.hasWaited = true
	}
	if !k.isSending {
		t.continueKey(k)
	}
}

// continueKey lets the loop send the queue of a key, if there is one. No batch of the key may be out.
func (t *term) continueKey(k *key) {
	k.isSending = len(k.queue) > 0
	if k.isSending {
		t.keys.sendable = append(t.keys.sendable, k)
	}
}

// holdQueue holds the events of a key that wait in memory.
func (t *term) holdQueue(k *key) {
	for _, f := range k.queue {
		t.letWait(f, scanner.ForKey, k.name)
	}
	k.queue = nil
}

// search returns a search for at most limit held events, or nil.
func (ks *keys) search(limit int) scanner.Search {
	var search scanner.KeySearch
	for name := range ks.toSearch {
		if len(search.Keys) >= limit {
			break
		}
		delete(ks.toSearch, name)
		if k := ks.active[name]; k != nil { // it is too early to search, so let release add the key again
			k.hasMoved = true
			k.hasWaited = true
			continue
		}
		search.Keys = append(search.Keys, name)
		search.Starts = append(search.Starts, ks.starts[name])
	}
	if len(search.Keys) == 0 {
		return nil
	}
	search.Count = min(limit/len(search.Keys), maxQueue)
	return search
}

// searched records the result of a search. The keys whose events did not fit the claim are searched again.
func (ks *keys) searched(search scanner.KeySearch, claim *scanner.Claim) {
	if claim.MoreWaiting {
		for _, name := range search.Keys {
			ks.toSearch[name] = struct{}{}
		}
	}
}

// moveStart is called for an event that is about to be sent. It records the sequence number at which searches for the waiting events of its
// key can start. Such a search skips older index entries, which vacuum can't remove while an old snapshot is open.
//
// Only keys whose events wait for each other have many such entries, so only they get a start. Beyond maxKeyStarts keys, moveStart forgets
// a random one. That is safe, because a key without a start is searched from 0.
func (ks *keys) moveStart(f *flight) {
	start, isKnown := ks.starts[f.OrderingKey]
	isBusy := f.Earlier.Valid || f.WaitedFor == scanner.ForKey
	if !isKnown && !isBusy {
		return
	}
	if !f.Earlier.Valid { // no earlier event waits in the table; if one has to later, stopAt moves the start back
		start = min(f.Sequence, f.key.stop)
	}
	ks.starts[f.OrderingKey] = start
	for other := range ks.starts {
		if len(ks.starts) <= maxKeyStarts {
			return
		}
		delete(ks.starts, other)
	}
}
