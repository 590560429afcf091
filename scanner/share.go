package scanner

import (
	"cmp"
	"time"
)

// kind is a group of statements that have one share of the pool's connections together.
type kind int

const (
	kindEvents    kind = iota // claims and marks, and beginning and ending a term
	kindHeartbeat             // writing a heartbeat, reading one, and asking for one
	kindDatabase              // the listener's check and pings, and the search for schemas
	kindStart                 // the check of a schema before its outbox starts
	kindScan
	kindPrune
	kindMonitoring // reports, gauges, and checks of the set-up
	numKinds
)

// shares contains the proportions in which the kinds get connections if there are too few for all. A share also
// limits the connections that a kind may use at a time (see mayTake).
//
// No kind may always go first, because with enough outboxes any kind could use all connections. Heartbeats would even
// keep them forever: without marks the outboxes stay busy, and busy outboxes write the most heartbeats.
var shares = [numKinds]int{
	kindEvents: 4, kindHeartbeat: 2, kindDatabase: 1, kindStart: 2, kindScan: 1, kindPrune: 1, kindMonitoring: 1,
}

// assignment is a free slot, and a waiter that could take it.
type assignment struct {
	slot   *slot
	waiter *waiter
}

// goesBefore reports whether the pool prefers a to b. The caller holds pool.mu.
func (a assignment) goesBefore(b assignment, now time.Time) bool {
	return cmp.Or(cmp.Compare(a.kindPriority(now), b.kindPriority(now)), cmp.Compare(a.waited(now), b.waited(now))) > 0
}

// kindPriority grows with the time since the slot has last served the waiter's kind. So each slot serves all kinds, in
// a weighted round robin.
func (a assignment) kindPriority(now time.Time) float64 {
	k := a.waiter.kind
	return float64(now.Sub(a.slot.servedAt[k])) * float64(shares[k])
}

// waited returns how long the waiter has waited, less awayPenalty if it would run away from its home.
func (a assignment) waited(now time.Time) time.Duration {
	waited := now.Sub(a.waiter.arrivedAt)
	if a.waiter.home != nil && a.waiter.home != a.slot {
		return waited - awayPenalty
	}
	return waited
}

// mayTake reports whether a kind may take one of so many free slots. A running statement can't be made to give way, so
// the more slots a kind uses, the more it has to leave free. Of eight, slow scans get at most four, and slow claims
// seven. The caller holds p.mu.
func (p *pool) mayTake(k kind, free int) bool { return p.used[k] < shares[k]*free }
