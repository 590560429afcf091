package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// aftermath is how long a fault still explains takeovers after the system has recovered. Relays may notice a fault only when a timeout is over,
// and the longest of those is the confirm timeout.
const aftermath = 10 * time.Second

// noOwner is the previous owner in the log if there was none: it has given up the outbox, or PostgreSQL has crashed.
const noOwner = "none"

// takeover is a moment at which a relay has become the owner of an outbox that has had an owner before.
type takeover struct {
	at       time.Time
	outbox   *outbox
	relay    string // name of the new owner's log
	previous string // HOST/PID of the previous owner, or noOwner
}

// impact says which owners one fault may have displaced, and when.
type impact struct {
	from      time.Time
	recovered time.Time // when the test first saw that the system had recovered from the fault; zero if it has not
	outboxes  []*outbox // outboxes whose server, or the way to it, the fault has hit
	relayPIDs []int     // relays that the fault has stopped, killed or frozen
}

// explains reports whether the fault can have caused the takeover.
func (i *impact) explains(t takeover) bool {
	if t.at.Before(i.from) || !i.recovered.IsZero() && t.at.After(i.recovered.Add(aftermath)) {
		return false
	}
	mayBePrevious := func(pid int) bool {
		return t.previous == noOwner || strings.HasSuffix(t.previous, fmt.Sprint("/", pid))
	}
	return slices.Contains(i.outboxes, t.outbox) || slices.ContainsFunc(i.relayPIDs, mayBePrevious)
}

// outboxesHitBy returns the outboxes whose owners the fault may cut off from a server. chosen is the outbox that the fault has picked.
func (w *harness) outboxesHitBy(f fault, chosen *outbox) []*outbox {
	switch {
	case f.target == relays || f.target == pauses || f.kind == queuesFull:
		return nil
	case f.target == database || f.target == databaseLinks || f.kind == databaseSlow:
		return slices.DeleteFunc(slices.Clone(w.outboxes), func(o *outbox) bool { return o.server != chosen.server })
	}
	return w.outboxes
}

// recordRecovery records that the system has recovered from all faults so far.
func (w *harness) recordRecovery() {
	for _, i := range w.impacts {
		if i.recovered.IsZero() {
			i.recovered = time.Now()
		}
	}
}

// checkTakeovers checks that a fault explains each takeover before w.stoppedAt. After that time the relays hand over because they stop.
func (w *harness) checkTakeovers(s *totals, takeovers []takeover) {
	for _, t := range takeovers {
		if t.at.After(w.stoppedAt) {
			break
		}
		s.takeovers++
		if !slices.ContainsFunc(w.impacts, func(i *impact) bool { return i.explains(t) }) {
			at := t.at.Local().Format("15:04:05.000")
			s.unexplainedAt = append(s.unexplainedAt, at)
			w.addFinding("TAKEOVER: at %s %s became the owner of %s (previous owner: %s), and no fault explains it", at, t.relay, t.outbox.name, t.previous)
		}
	}
}

// readTakeovers returns the takeovers in the logs of the relays, the earliest first.
func (w *harness) readTakeovers() []takeover {
	var all []takeover
	for relay, line := range w.logLines() {
		if !strings.Contains(line, `"msg":"this relay owns the outbox"`) {
			continue
		}
		var record struct {
			Time          time.Time
			Outbox        string // empty if there is only one
			PreviousOwner string `json:"previous_owner"`
		}
		if json.Unmarshal([]byte(line), &record) != nil {
			continue // the relay was killed while it wrote the line
		}
		i := slices.IndexFunc(w.outboxes, func(o *outbox) bool { return o.name == record.Outbox || len(w.outboxes) == 1 })
		if i < 0 {
			w.addFinding("%s owns an unknown outbox: %s", relay, line)
			continue
		}
		all = append(all, takeover{at: record.Time, outbox: w.outboxes[i], relay: relay, previous: record.PreviousOwner})
	}
	slices.SortFunc(all, func(a, b takeover) int { return a.at.Compare(b.at) })
	hadOwner := map[*outbox]bool{}
	return slices.DeleteFunc(all, func(t takeover) bool {
		isFirst := !hadOwner[t.outbox]
		hadOwner[t.outbox] = true
		return isFirst
	})
}
