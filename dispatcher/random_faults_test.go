package dispatcher

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/internal/chans"
)

// faultTriggers lets the tables refused and slowness obstruct the statements of relays. The slow ones have taken their snapshot, but have
// not locked any row yet.
const faultTriggers = `
	create table refused (id uuid, raises boolean);
	create function refuse() returns trigger language plpgsql as $$ begin
	  if exists (select from public.refused where id = old.id and raises) then raise 'refused'; end if;
	  return case when not exists (select from public.refused where id = old.id) then new end;
	end $$;
	create trigger refuse before update on outbox.events for each row
	  when (current_setting('application_name') <> 'operator' and 'PUBLISHING' in (old.status, new.status)) execute function refuse();

	create table slowness as select 0::float8 as seconds;
	create function slow_down() returns trigger language plpgsql as $$ begin
	  perform pg_sleep(seconds) from public.slowness;
	  return null;
	end $$;
	create trigger slow_down before update on outbox.events for each statement
	  when (current_setting('application_name') <> 'operator' and pg_trigger_depth() = 0) execute function slow_down()`

const (
	unfinished = "waits_for <> 'nothing'"
	resumeAll  = "select outbox.resume(nullif(event_type, ''), 'test', os_user => 'ann') from outbox.pauses"
)

// states are conditions for the states in which an event can be.
var states = []string{
	"waits_for = 'relay'", "status = 'PUBLISHING'", "waits_for = 'key'", "waits_for in ('destination', 'resume')",
	"waits_for in ('time', 'schedule', 'capacity')", "status = 'FAILED'", "status = 'DEAD'", "waits_for = 'nothing'",
	"id in (select id from refused)", unfinished,
}

// faults draws what goes wrong in a run of the random test, apart from the broker's answers. Only the test's goroutine uses it.
type faults struct {
	*randomRun
	dice             *rand.Rand
	relays           []*relay
	locker, operator *pgx.Conn
}

// newFaults prepares the database, and starts the relays.
func newFaults(r *randomRun) *faults {
	r.exec(faultTriggers)
	r.exec("create table set_to_publishing (id uuid)")
	f := &faults{randomRun: r, dice: r.dice("faults"), locker: r.connect(), operator: r.connect("set application_name = operator")}
	f.relays = []*relay{r.startRelay()}
	if r.changesOwner {
		f.relays = append(f.relays, r.startRelay())
	}
	return f
}

// next causes the faults of one round, which takes about 20 ms.
func (f *faults) next() {
	f.obstruct()
	if f.hasOperator {
		f.callFunction()
		f.changeByHand()
	}
	if f.changesOwner {
		f.changeOwner()
	}
	time.Sleep(upTo(f.dice, 40*time.Millisecond))
}

// someIDs returns an SQL array with the ids of at most limit random events that meet a condition. It locks them, and leaves out those
// that others have locked.
func (f *faults) someIDs(limit int, condition string) string {
	return fmt.Sprintf("array(select id from outbox.events where %s order by hashint8extended(sequence, %d) limit %d for update skip locked)",
		condition, f.dice.Int32(), limit)
}

// obstruct sometimes changes which events are locked or refused, or how slow the statements of relays are.
func (f *faults) obstruct() {
	some := f.someIDs(4, oneOf(f.dice, unfinished, "waits_for not in ('nothing', 'key')"))
	switch f.dice.IntN(12) {
	case 0, 1:
		if _, err := f.locker.Exec(f.t.Context(), "rollback; begin; select "+some); err != nil {
			f.t.Error(err)
		}
	case 2:
		f.exec(fmt.Sprintf("delete from refused; insert into refused select unnest(%s), %t", some, f.dice.IntN(2) == 0))
	case 3:
		f.exec("update slowness set seconds = $1", oneOf(f.dice, 0, 0, 0.005, 0.04))
	case 4:
		f.delay.Store(int64(oneOf(f.dice, 0, 0, 5*time.Millisecond, 40*time.Millisecond)))
	}
}

// changeOwner sometimes ends the owner's term, or replaces a relay.
func (f *faults) changeOwner() {
	switch f.dice.IntN(20) {
	case 0:
		f.operate("delete from outbox.owner")
	case 1:
		f.relays[0].stop()
		f.relays = []*relay{f.relays[1], f.startRelay()}
	}
}

// effect says what a change means for the expectation of an event. holdsKey is the event's column holds_key before the change.
type effect func(x *expectation, holdsKey bool)

func givesUp(x *expectation, _ bool) { x.isFinished = true }

func keepsPlace(x *expectation, _ bool) { x.mustNotBeSent = false }

func keepsPlaceIfItHoldsKey(x *expectation, holdsKey bool) {
	x.mustNotBeSent = false
	x.mayBeOvertaken = x.mayBeOvertaken || !holdsKey
}

// change executes an operator's statement, which returns the ordering_key, aggregate_id and holds_key of each event that it has changed.
// It records the effect on these before it commits. Then it asks for a scan.
func (f *faults) change(statement string, record effect) {
	ctx := f.t.Context()
	openFor := oneOf(f.dice, 0, 0, 15*time.Millisecond) // so that claims and marks meet the locked rows
	err := pgx.BeginFunc(ctx, f.operator, func(tx pgx.Tx) error {
		var key, aggregateID string
		var holdsKey bool
		rows, _ := tx.Query(ctx, statement, pgx.QueryExecModeSimpleProtocol)
		tag, err := pgx.ForEachRow(rows, []any{&key, &aggregateID, &holdsKey}, func() error {
			f.expect(key, aggregateID, func(x *expectation, _ []*expectation) { record(x, holdsKey) })
			return nil
		})
		if tag.RowsAffected() > 0 {
			time.Sleep(openFor)
		}
		return err
	})
	if err != nil {
		f.t.Fatalf("%s: %v", statement, err)
	}
	f.notify(func(l *fakeListener) { chans.Signal(l.requested) })
}

// call calls redeliver or discard.
func (f *faults) call(function string, record effect) {
	f.change("select ordering_key, aggregate_id, holds_key from outbox.events join outbox."+function+" on id = event_id where done", record)
}

// update sets columns of the events with the given ids by hand.
func (f *faults) update(ids, assignments string, record effect) {
	f.change("update outbox.events set "+assignments+" where id = any ("+ids+") returning ordering_key, aggregate_id, holds_key", record)
}

// callFunction sometimes calls one of the SQL functions for operators, or cancel.
func (f *faults) callFunction() {
	switch f.dice.IntN(16) {
	case 0:
		f.exec("select outbox.pause(" + oneOf(f.dice, "null", "'type 0'", "'type 1'", "'type 2'") + ", 'test', os_user => 'ann')")
	case 1, 2, 3, 4:
		f.operate(resumeAll)
	case 5, 6, 7, 8:
		f.redeliver(f.someIDs(1000, "status in ('DEAD', 'FAILED') or waits_for = 'destination'"))
	case 9:
		f.redeliver(f.someIDs(oneOf(f.dice, 3, 3, 3, 101), oneOf(f.dice, "status = 'PUBLISHED'", "true", "available_at = 'infinity'")))
	case 10:
		f.call("discard("+f.someIDs(2, oneOf(f.dice, states...))+", 'test', os_user => 'ann')", givesUp)
	case 11:
		f.change("select ordering_key, aggregate_id, holds_key from outbox.events, unnest("+f.someIDs(3, "waits_for = 'schedule'")+") as chosen "+
			"where id = chosen and outbox.cancel(chosen) = 'cancelled'", givesUp)
	}
}

func (f *faults) redeliver(ids string) {
	f.call(fmt.Sprintf("redeliver(%s, 'test', rate => %s, os_user => 'ann', queue => %s, bulk => %t)",
		ids, oneOf(f.dice, "null", "null", "200", "0.1"), oneOf(f.dice, "null", "'billing'"), f.dice.IntN(4) == 0), keepsPlace)
}

// changeByHand sometimes updates or deletes events in a random state, or lets the clock take a step.
func (f *faults) changeByHand() {
	state := oneOf(f.dice, states...)
	few := f.someIDs(3, state)
	switch f.dice.IntN(20) {
	case 0, 1: // what people do if events seem to be stuck
		f.update(f.someIDs(1000, "status = 'PUBLISHING'"), "status = 'PENDING', published_at = null", keepsPlace)
	case 2:
		f.update(few, "published_at = null, status = "+oneOf(f.dice, "'PENDING'", "'DEAD'"), keepsPlace)
	case 3: // a redelivery may follow, and an event that has not really failed does not hold its key then
		f.update(few, "status = 'FAILED', published_at = null", keepsPlaceIfItHoldsKey)
	case 4:
		f.change(`with changed as (update outbox.events set status = 'PUBLISHING' where id = any (`+few+`) returning *),
			     noted as (insert into set_to_publishing select id from changed)
			select ordering_key, aggregate_id, holds_key from changed`, keepsPlace)
	case 5:
		f.update(few, oneOf(f.dice, "status = 'PUBLISHED', published_at = now()", "status = 'DISCARDED', published_at = null"), givesUp)
	case 6:
		f.change("delete from outbox.events where id = any ("+few+") returning ordering_key, aggregate_id, holds_key", givesUp)
	case 7, 8:
		f.update(few, "available_at = "+oneOf(f.dice, "now() + interval '0.2 s'", "now() + interval '1 hour'", "'infinity'"), keepsPlaceIfItHoldsKey)
	case 9, 10, 11:
		f.makeDue("holds_key or " + state)
	case 12:
		f.stepClock(oneOf(f.dice, "-10 s", "-0.1 s", "2 hours"))
	}
}

// makeDue makes the events due that meet a condition and wait for a later time.
func (f *faults) makeDue(condition string) {
	ids := f.someIDs(10_000, "available_at > now() and "+unfinished+" and ("+condition+")")
	f.update(ids, "available_at = "+oneOf(f.dice, "now()", "now() - interval '1 day'", "'-infinity'"), keepsPlaceIfItHoldsKey)
}

// stepClock imitates a step of the database's clock, which all tests share: it moves the times of the events in the other direction.
func (f *faults) stepClock(step string) {
	f.update(f.someIDs(10_000, unfinished), fmt.Sprintf(`created_at = created_at - interval '%[1]s', due_at = due_at - interval '%[1]s',
		available_at = available_at - interval '%[1]s', claim_expires_at = claim_expires_at - interval '%[1]s'`, step), func(*expectation, bool) {})
}

// end removes all obstacles.
func (f *faults) end() {
	_ = f.locker.Close(f.t.Context())
	f.exec("delete from refused; update slowness set seconds = 0")
	f.delay.Store(0)
	if f.hasOperator {
		f.operate(resumeAll)
	}
}

// releaseEvents lets the events go on that wait for an operator or for a much later time. It asks for a scan only if there are any.
func (f *faults) releaseEvents() {
	const setToPublishing = "status = 'PUBLISHING' and id in (select id from set_to_publishing)"
	if !f.hasOperator || f.count("status = 'DEAD' or available_at > now() and "+unfinished+" or "+setToPublishing) == 0 {
		return
	}
	f.update(f.someIDs(10_000, setToPublishing), "status = 'PENDING', published_at = null", keepsPlace)
	f.call("redeliver("+f.someIDs(10_000, "status = 'DEAD'")+", 'test')", keepsPlace)
	f.makeDue("true")
}
