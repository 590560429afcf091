package integration_test

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// an outage is a way in which a server goes away, or refuses, and comes back.
type outage struct {
	name       string
	begin, end func(testing.TB)
	brief      bool // over before anybody could ask /readyz
	alarm      bool // the connection stays, and the broker takes nothing on it
	setup      bool // the relay may say that the database is not set up as it needs it
	writable   bool // the database takes events meanwhile
}

// hasty settings let a relay find out soon that nobody answers.
var hasty = []string{"--batch-size=100", "--lease=10s", "--confirm-timeout=9s"}

// endure lets the relay live through outages of a part, one after another.
func (o *outbox) endure(t *testing.T, part string, relay *process, l *ledger, c *consumer, outages []outage) {
	t.Helper()
	for _, outage := range outages {
		if !t.Run(outage.name, func(t *testing.T) { o.of(t).endureOne(part, relay, l, c, outage) }) {
			return // the others would fail for the same reason
		}
	}
}

// of is the same outbox for a subtest.
func (o *outbox) of(tb testing.TB) *outbox {
	other := *o
	other.tb = tb
	return &other
}

// endureOne lets the outage strike while a burst flows.
func (o *outbox) endureOne(part string, relay *process, l *ledger, c *consumer, outage outage) {
	t := o.tb.(*testing.T)
	t.Helper()
	o.insert(l, "steady", 500)
	o.reconcile(l, c)
	began := time.Now()
	mark := len(relay.log.String())
	o.exec("delete from " + o.events + " where event_type <> 'filler'")
	switch {
	case outage.alarm: // which takes a while to come, and shows only to who publishes
		outage.begin(t)
		o.insert(l, outage.name, 10_000)
	case outage.brief: // and may take a while to come, too
		stop := o.stream(l, 4, 5*time.Millisecond)
		outage.begin(t)
		stop()
	default:
		o.inABurst(l, c, outage.name, 3000)
		outage.begin(t)
	}
	if !outage.brief {
		relay.notReady(part)
		if outage.writable {
			o.insert(l, "meanwhile", 1000)
		}
		time.Sleep(3 * time.Second) // it shall try in vain
		relay.notReady(part)
	}
	left := l.count() - c.events()
	outage.end(t)
	returned := time.Now()
	o.pool.Reset()
	duplicates := o.reconcile(l, c)
	relay.ready()
	t.Logf("%d events waited at its end and were consumed %s later; %d were repeated so far", left,
		time.Since(returned).Round(time.Millisecond), duplicates)
	o.noAttemptSpent()
	o.saidLittle(relay, mark, part, outage, int(time.Since(began).Minutes()))
}

// inABurst inserts n events, and returns while they flow. On a busy machine they may be consumed before it looks; then it inserts others.
func (o *outbox) inABurst(l *ledger, c *consumer, eventType string, n int) {
	o.tb.Helper()
	o.eventually("a burst flows", func() bool {
		left := l.count() - c.events()
		if left == 0 {
			o.insert(l, eventType, n)
		}
		return left > 0 && left < n-200
	})
}

// noAttemptSpent checks that each event has had exactly one attempt, and that none is DEAD.
func (o *outbox) noAttemptSpent() {
	o.tb.Helper()
	if n := o.count("select count(*) from " + o.events + " where event_type <> 'filler' and (attempts <> 1 or status = 'DEAD')"); n > 0 {
		o.tb.Errorf("%d events have spent an attempt, or are DEAD", n)
	}
}

// saidLittle wants one line when the outage begins and one when it is over, and nothing else but what became of events. The log repeats
// what lasts once a minute.
func (o *outbox) saidLittle(p *process, mark int, part string, outage outage, minutes int) {
	o.tb.Helper()
	in, out := "waiting for the database", "database works again"
	switch {
	case outage.alarm:
		in, out = "RabbitMQ blocks publishers, waiting", "RabbitMQ accepts messages again"
	case part == "broker":
		in, out = "lost the connection to RabbitMQ", "connected to RabbitMQ"
	}
	said := map[string]int{}
	for _, line := range p.lines(mark) {
		said[line.Msg]++
	}
	for _, once := range []string{in, out} {
		most := 1
		if part == "database" {
			most = fewOutages
		}
		if n := said[once]; n > most || n == 0 && !outage.brief {
			o.tb.Errorf("%q was said %d times", once, n)
		}
		delete(said, once)
	}
	delete(said, late)
	for message, n := range said {
		limit := map[string]int{
			"events handed back, no attempt spent":                     8,
			"claims lost: the outcomes of these events were not saved": 4,
		}[message]
		if part == "database" && (strings.HasPrefix(message, "listener is ") || slices.Contains(onceInAnOutage, message)) {
			limit = fewOutages
		}
		if part == "broker" && (message == gaveUpOutbox || message == ownsOutbox) {
			limit = 1
		}
		if part == "broker" && message == "no connection to RabbitMQ, retrying" ||
			part != "broker" && (message == "listener is still down" || message == "still waiting for the database") {
			limit = 8 // one for each cause
		}
		if outage.setup && strings.HasPrefix(message, "the database is ") {
			limit = 1
		}
		if n > limit+minutes {
			o.tb.Errorf("%q was said %d times in %d minutes", message, n, minutes)
		}
	}
	if o.tb.Failed() {
		for _, line := range p.lines(mark) {
			o.tb.Log(line.text)
		}
	}
}

// late is said once a minute for each cause, so its number depends on how long a test takes.
const late = "events were late"

// fewOutages is the maximum number of outages of the database that the relay may report during one. On a full disk, for example, a little
// room is found now and then.
const fewOutages = 5

// onceInAnOutage of the database, and only in one, these are said.
var onceInAnOutage = []string{
	"published events not pruned", "report not saved: outbox-relay status can't show how this relay finds its events",
	"still waiting for the database", ownsOutbox, lostOutbox, "outcomes not saved: the next owner sends the events again",
}
