package dispatcher

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/chans"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// Writers insert live, bulk and nearly due events while everything goes wrong. No event may be sent before the previous one of its key is
// acked or discarded, and in the end all must be finished. Without an operator there is no scan that could hide a lost wake-up.
func TestOrderSurvivesRandomFaults(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys, batchSize int
		lease           time.Duration
		changesOwner    bool
		hasOperator     bool
	}{
		"few keys":       {keys: 2, batchSize: 200, lease: time.Hour, hasOperator: true},
		"many keys":      {keys: 60, batchSize: 50, lease: time.Hour, hasOperator: true},
		"small window":   {keys: 10, batchSize: 3, lease: time.Hour},
		"expired leases": {keys: 10, batchSize: 50, lease: 20 * time.Millisecond, hasOperator: true},
		"new owners":     {keys: 10, batchSize: 50, lease: time.Hour, changesOwner: true, hasOperator: true},
		"no operator":    {keys: 30, batchSize: 50, lease: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &randomRun{outbox: newOutbox(t), done: map[place]bool{}}
			r.exec(`create table refused (id uuid, raises boolean);
				create function refuse() returns trigger language plpgsql as $$ begin
				  if exists (select from public.refused where id = old.id and raises) then raise 'refused'; end if;
				  return case when not exists (select from public.refused where id = old.id) then new end;
				end $$;
				create trigger refuse before update on outbox.events for each row
				  when (new.status = 'PUBLISHING' or old.status = 'PUBLISHING') execute function refuse()`)
			r.broker.onSend = r.checkOrder
			r.broker.answerWith(r.answer)
			configure := func(s *settings) {
				s.BatchSize, s.lease, s.Policy.MaxAttempts, s.Policy.BackoffMax = c.batchSize, c.lease, 2, 50*time.Millisecond
				if !c.hasOperator {
					s.Policy.MaxAttempts = 1000
				}
			}
			relays := []*relay{r.start(configure)}
			if c.changesOwner {
				relays = append(relays, r.start(configure))
			}
			var writers sync.WaitGroup
			for writer := range 2 {
				conn := r.connect()
				writers.Go(func() { r.write(conn, writer, c.keys) })
			}
			locker := r.connect()
			for range 150 {
				r.obstruct(locker)
				if c.hasOperator {
					r.actAsOperator()
				}
				switch n := rand.N(25); {
				case !c.changesOwner:
				case n == 0:
					r.operate("delete from outbox.owner")
				case n == 1:
					relays[0].stop()
					relays = []*relay{relays[1], r.start(configure)}
				}
				time.Sleep(rand.N(40 * time.Millisecond))
			}
			r.isCalm.Store(true)
			writers.Wait()
			_ = locker.Close(t.Context())
			r.exec("delete from refused")
			if c.hasOperator {
				r.operate(resumeAll)
			}
			stacktest.Eventually(t, "all events are finished", func() bool {
				if r.count("status = 'DEAD'") > 0 {
					r.operate("select outbox.redeliver(array(select id from outbox.events where status = 'DEAD'), 'test')")
				}
				return r.count("status not in ('PUBLISHED', 'DISCARDED')") == 0
			})
			r.doneMu.Lock()
			defer r.doneMu.Unlock()
			if all := r.count("true"); len(r.done) != all || r.count("holds_key or waits_for <> 'nothing'") > 0 {
				t.Errorf("%d of %d events were acked or discarded, and %d still wait", len(r.done), all, r.count("holds_key or waits_for <> 'nothing'"))
			}
		})
	}
}

// place names an event by its ordering key, and its number among the events of that key.
type place struct {
	key    string
	number int
}

func placeOf(key, aggregateID string) place {
	number, _ := strconv.Atoi(aggregateID)
	return place{key, number}
}

type randomRun struct {
	*outbox
	isCalm atomic.Bool // whether the writers and the faults have stopped

	doneMu sync.Mutex
	done   map[place]bool // the events that were acked or discarded
}

func (r *randomRun) setDone(p place) {
	r.doneMu.Lock()
	defer r.doneMu.Unlock()
	r.done[p] = true
}

func (r *randomRun) checkOrder(e *event.Event) {
	r.doneMu.Lock()
	defer r.doneMu.Unlock()
	if p := placeOf(e.OrderingKey, e.AggregateID); p.number > 1 && !r.done[place{p.key, p.number - 1}] {
		r.t.Errorf("event %v with the sequence number %d was sent before the previous one of its key was finished", p, e.Sequence)
	}
}

func (r *randomRun) answer(_ context.Context, e *event.Event) event.Outcome {
	if !r.isCalm.Load() {
		switch n := rand.N(400); {
		case n < 2:
			return nacked
		case n < 3:
			return timedOut
		case n < 12:
			return event.Outcome{Verdict: event.Unknown}
		case n < 30, e.Attempt > 1 && n < 120:
			return returned
		case n < 50:
			time.Sleep(rand.N(30 * time.Millisecond))
		}
	}
	r.setDone(placeOf(e.OrderingKey, e.AggregateID))
	return acked
}

// write inserts events until the run is calm. Each writer has its own keys, because only events that are committed in turn have an order.
func (r *randomRun) write(conn *pgx.Conn, writer, keys int) {
	written := map[string]int{}
	for total := 0; !r.isCalm.Load() && total < 1500; time.Sleep(rand.N(30 * time.Millisecond)) {
		key, n := fmt.Sprint(writer, "/", rand.N(keys)), 1+rand.N(4)
		if rand.N(60) == 0 {
			n = 2 * maxQueue
		}
		_, err := conn.Exec(r.t.Context(), fmt.Sprintf(`
			insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, ordering_key, bulk, available_at)
			select 'test', n, 'type ' || floor(random() * 3), '{}', '%s', random() < 0.1,
			       now() + case when random() < 0.05 then random() * interval '300 ms' else '0' end
			from generate_series(%d, %d) n;
			select pg_sleep(random() * 0.01)`, key, written[key]+1, written[key]+n))
		if err != nil {
			r.t.Error(err)
			return
		}
		written[key] += n
		total += n
		r.notify(func(l *fakeListener) { chans.Signal(l.notified) })
	}
}

// obstruct sometimes changes which events are locked, or refused by the trigger.
func (r *randomRun) obstruct(locker *pgx.Conn) {
	const someEvents = "from outbox.events where waits_for <> 'nothing' order by waits_for = 'key', random() limit 4"
	switch rand.N(12) {
	case 0, 1:
		if _, err := locker.Exec(r.t.Context(), "rollback; begin; select "+someEvents+" for update skip locked"); err != nil {
			r.t.Error(err)
		}
	case 2:
		r.exec("delete from refused; insert into refused select id, random() < 0.5 " + someEvents)
	}
}

const resumeAll = "select outbox.resume(nullif(event_type, ''), 'test') from outbox.pauses"

// actAsOperator sometimes pauses, resumes, redelivers or discards events.
func (r *randomRun) actAsOperator() {
	switch rand.N(12) {
	case 0:
		r.exec("select outbox.pause(nullif('type ' || floor(random() * 4), 'type 3'), 'test')")
	case 1, 2, 3:
		r.operate(resumeAll)
	case 4, 5, 6:
		r.operate(`select outbox.redeliver(array(select id from outbox.events where status = 'DEAD' or waits_for = 'destination'), 'test')`)
	case 7:
		r.operate(`select outbox.redeliver(array(select id from outbox.events where status = 'PUBLISHED' order by random() limit 3), 'test')`)
	case 8: // the discards are recorded before the relay can see them
		err := pgx.BeginFunc(r.t.Context(), r.pool, func(tx pgx.Tx) error {
			var key, number string
			rows, _ := tx.Query(r.t.Context(), `select ordering_key, aggregate_id from outbox.events join
				outbox.discard(array(select id from outbox.events where status in ('DEAD', 'FAILED') limit 2), 'test') on id = event_id where done`)
			_, err := pgx.ForEachRow(rows, []any{&key, &number}, func() error { r.setDone(placeOf(key, number)); return nil })
			return err
		})
		if err != nil {
			r.t.Error(err)
		}
		r.notify(func(l *fakeListener) { chans.Signal(l.requested) })
	}
}
