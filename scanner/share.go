package scanner

import "time"

// kind is a group of statements that have one share of the pool's connections together.
type kind int

const (
	kindEvents    kind = iota // claims and marks, and the other statements that the events of an outbox wait for
	kindHeartbeat             // writing a heartbeat, and reading that of another relay
	kindListener              // the listener's check for commits, and its pings
	kindStart                 // the check of a schema before its outbox starts
	kindScan
	kindPrune
	kindMonitoring // reports, gauges, and checks of the set-up
	numKinds
)

// shares contains the proportions in which the kinds get connections if there are too few for all.
//
// No kind may always go first, because with enough outboxes any kind could use all connections. Heartbeats would even
// keep them forever: without marks the outboxes stay busy, and busy outboxes write the most heartbeats.
var shares = [numKinds]int{
	kindEvents: 4, kindHeartbeat: 2, kindListener: 1, kindStart: 2, kindScan: 1, kindPrune: 1, kindMonitoring: 1,
}

// mayTake reports whether a kind may take one of so many free slots. A running statement can't be made to give way, so
// the more slots a kind uses, the more it has to leave free. Of eight, slow scans get at most four, and slow claims
// seven. The caller holds p.mu.
func (p *pool) mayTake(k kind, free int) bool { return p.used[k] < shares[k]*free }

// priority returns a number that is highest for the kind that s should serve next. It grows with the time since s has
// last served that kind, so the slot serves all kinds in a weighted round robin. The caller holds pool.mu.
func (s *slot) priority(k kind, now time.Time) float64 {
	return float64(now.Sub(s.servedAt[k])) * float64(shares[k])
}
