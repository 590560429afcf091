package dispatcher

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/scanner"
)

// randomCase is the set-up of one run of the random test.
type randomCase struct {
	keys, batchSize int
	lease           time.Duration
	changesOwner    bool
	isMostlyNew     bool // whether few events are bulk, scheduled or retried, so that the short and the general claim take turns
	hasOperator     bool // whether somebody calls the SQL functions and changes events by hand; if not, no scan hides a lost wake-up
}

// Writers insert live, bulk and scheduled events while everything goes wrong (random_faults_test.go). No event may be sent before the
// earlier ones of its key are finished, nor long before its time, and in the end all must be finished.
//
// All draws come from one seed, which OUTBOX_TEST_SEED can set. It repeats the events, the faults and the broker's answers, but not how the
// goroutines and the database take turns. So a failure may need several runs with its seed.
func TestOrderSurvivesRandomFaults(t *testing.T) {
	t.Parallel()
	seed := cmp.Or(os.Getenv("OUTBOX_TEST_SEED"), strconv.Itoa(rand.N(1_000_000_000)))
	t.Log("OUTBOX_TEST_SEED=" + seed)
	for name, c := range map[string]randomCase{
		"few keys":       {keys: 2, batchSize: 200, lease: time.Hour, hasOperator: true},
		"many keys":      {keys: 60, batchSize: 50, lease: time.Hour, hasOperator: true},
		"expired leases": {keys: 10, batchSize: 50, lease: 20 * time.Millisecond, hasOperator: true},
		"new owners":     {keys: 10, batchSize: 5, lease: time.Hour, changesOwner: true, hasOperator: true},
		"small window":   {keys: 10, batchSize: 3, lease: time.Hour},
		"short claims":   {keys: 3, batchSize: 50, lease: time.Hour, isMostlyNew: true},
		"short, by hand": {keys: 10, batchSize: 50, lease: time.Hour, isMostlyNew: true, hasOperator: true},
		"no operator":    {keys: 30, batchSize: 50, lease: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &randomRun{outbox: newOutbox(t), randomCase: c, seed: seed + name, events: map[string][]*expectation{}}
			r.run()
		})
	}
}

// randomRun is one run of the random test.
type randomRun struct {
	*outbox
	randomCase
	seed   string
	isCalm atomic.Bool  // whether the writers and the faults have stopped
	delay  atomic.Int64 // nanoseconds for which the answer to each statement of a relay is delayed

	shortClaims, generalClaims atomic.Int64 // without those that have found no event

	eventsMu sync.Mutex
	events   map[string][]*expectation // by ordering key; an event's aggregate_id is its index
}

// expectation is what the test knows of an event. It is updated before a relay can see the change in the table.
type expectation struct {
	answers        int  // how often the broker has answered for the event
	isFinished     bool // whether it was acked, or somebody has given it up
	mayBeOvertaken bool // whether later events of its key need not wait for it
	mustNotBeSent  bool // whether it is scheduled for after the test, or was cancelled before that time
}

// dice returns a source of random numbers that depends only on the seed and on purpose.
func (r *randomRun) dice(purpose ...any) *rand.Rand {
	hash := fnv.New64a()
	_, _ = fmt.Fprintln(hash, r.seed, purpose)
	return rand.New(rand.NewPCG(hash.Sum64(), 0))
}

func upTo(dice *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(dice.Int64N(int64(limit)))
}

func oneOf[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

func (r *randomRun) run() {
	r.broker.onSend = r.checkSend
	r.broker.answerWith(r.answer)
	faults := newFaults(r)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer r.isCalm.Store(true)
	for writer := range 2 {
		conn := r.connect()
		writers.Go(func() { r.write(conn, writer) })
	}
	for range 80 {
		faults.next()
	}
	r.isCalm.Store(true)
	writers.Wait()
	faults.end()
	stacktest.Eventually(r.t, "all events are finished", func() bool {
		faults.releaseEvents()
		return r.count("status not in ('PUBLISHED', 'DISCARDED')") == 0
	})
	r.checkEnd()
	r.t.Logf("%d claims of events were short, and %d were general", r.shortClaims.Load(), r.generalClaims.Load())
}

func (r *randomRun) startRelay() *relay {
	return r.start(func(s *settings) {
		s.wrapTable = func(table Table) Table { return &guessingTable{table, r, r.dice("guesses")} }
		s.BatchSize = r.batchSize
		s.lease = r.lease
		s.afterStatement = func() { time.Sleep(time.Duration(r.delay.Load())) }
		s.Policy.BackoffMax = 50 * time.Millisecond
		s.Policy.MaxAttempts = 1000
		if r.hasOperator {
			s.Policy.MaxAttempts = 2
		}
	})
}

// guessingTable tries the short claim at random, also when the relay would not, because no wrong guess may do harm.
type guessingTable struct {
	Table
	run  *randomRun
	dice *rand.Rand
}

func (g *guessingTable) Claim(ctx context.Context, f *scanner.Frontier, r *scanner.Request) (scanner.Claim, error) {
	r.TryShort = g.dice.IntN(4) > 0
	claim, err := g.Table.Claim(ctx, f, r)
	switch {
	case len(claim.Events) == 0:
	case claim.IsShort:
		g.run.shortClaims.Add(1)
	default:
		g.run.generalClaims.Add(1)
	}
	return claim, err
}

// expect calls use with the expectation of an event, and with those of the earlier events of its key.
func (r *randomRun) expect(key, aggregateID string, use func(x *expectation, earlier []*expectation)) {
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	index, _ := strconv.Atoi(aggregateID)
	use(r.events[key][index], r.events[key][:index])
}

func (r *randomRun) checkSend(e *event.Event) {
	r.expect(e.OrderingKey, e.AggregateID, func(x *expectation, earlier []*expectation) {
		if x.mustNotBeSent {
			r.t.Errorf("event %s of key %s was sent, although it is scheduled or cancelled", e.AggregateID, e.OrderingKey)
		}
		for i, other := range earlier {
			if !other.isFinished && !other.mayBeOvertaken {
				r.t.Errorf("event %s of key %s was sent before event %d was finished", e.AggregateID, e.OrderingKey, i)
				other.mayBeOvertaken = true // report it only once
			}
		}
	})
}

func (r *randomRun) checkEnd() {
	if n := r.count("holds_key or waits_for <> 'nothing' or attempts < 0"); n > 0 {
		r.t.Errorf("%d finished events still wait, or have a negative number of attempts", n)
	}
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	for key, events := range r.events {
		for i, x := range events {
			if !x.isFinished {
				r.t.Errorf("event %d of key %s is lost: it was neither acked nor given up", i, key)
			}
		}
	}
}

// answer is the broker's answer for an event.
func (r *randomRun) answer(_ context.Context, e *event.Event) event.Outcome {
	var dice *rand.Rand
	r.expect(e.OrderingKey, e.AggregateID, func(x *expectation, _ []*expectation) {
		x.answers++
		dice = r.dice("answer", e.OrderingKey, e.AggregateID, x.answers)
	})
	if !r.isCalm.Load() && r.mayBeUnusual(dice) {
		switch n := dice.IntN(400); {
		case n < 2:
			return nacked
		case n < 3:
			return timedOut
		case n < 12:
			return event.Outcome{Verdict: event.Unknown}
		case n < 30, e.Attempt > 1 && n < 120:
			return returned
		case n < 50:
			time.Sleep(upTo(dice, 30*time.Millisecond))
		}
	}
	r.expect(e.OrderingKey, e.AggregateID, func(x *expectation, _ []*expectation) { x.isFinished = true })
	return acked
}

// write inserts events until the run is calm. Each writer has its own keys, because only events that are committed in turn have an order.
func (r *randomRun) write(conn *pgx.Conn, writer int) {
	dice := r.dice("writer", writer)
	for left := min(1000, 150*r.batchSize); left > 0 && !r.isCalm.Load(); time.Sleep(upTo(dice, 30*time.Millisecond)) {
		key := fmt.Sprint(writer, "/", dice.IntN(r.keys))
		rows := make([]string, 1+dice.IntN(4))
		if dice.IntN(60) == 0 && r.mayBeUnusual(dice) {
			rows = make([]string, 2*maxQueue)
		}
		for i := range rows {
			rows[i] = r.drawEvent(dice, key)
		}
		insert := oneOf(dice,
			`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, bulk, available_at)
			 select 'test', index, type, '{}', key, bulk, due`,
			`select outbox.enqueue('test', index, type, '{}', ordering_key => key, bulk => bulk, available_at => due)`)
		_, err := conn.Exec(r.t.Context(), fmt.Sprintf("%s from (values %s) e (key, index, type, bulk, due); select pg_sleep(%f)",
			insert, strings.Join(rows, ", "), dice.Float64()/100))
		if err != nil {
			r.t.Error(err)
			return
		}
		left -= len(rows)
		r.notify(func(l *fakeListener) { chans.Signal(l.notified) })
	}
}

// drawEvent adds the expectation for the next event of a key, and returns the event as a row of VALUES.
func (r *randomRun) drawEvent(dice *rand.Rand, key string) string {
	x := &expectation{}
	due := "now()"
	mayBeUnusual := r.mayBeUnusual(dice)
	switch n := dice.IntN(100); {
	case !mayBeUnusual:
	case n < 5:
		due = fmt.Sprintf("now() + interval '%d ms'", dice.IntN(300))
	case n < 25: // the producer has given its own idea of now
		due = "now() + interval '1 us'"
	case n < 30 && r.hasOperator:
		due = oneOf(dice, "now() + interval '1 year'", "timestamptz 'infinity'")
		x = &expectation{mayBeOvertaken: true, mustNotBeSent: true}
	}
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	r.events[key] = append(r.events[key], x)
	return fmt.Sprintf("('%s', %d, 'type %d', %t, %s)", key, len(r.events[key])-1, dice.IntN(3), mayBeUnusual && dice.IntN(10) == 0, due)
}

// mayBeUnusual draws whether an event or an answer may be unusual.
func (r *randomRun) mayBeUnusual(dice *rand.Rand) bool { return !r.isMostlyNew || dice.IntN(30) == 0 }
