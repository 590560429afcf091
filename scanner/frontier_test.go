package scanner

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

func TestLateCommitIsClaimedWithoutAScan(t *testing.T) {
	t.Parallel()
	const savepoint = "savepoint s; insert into other default values; release s;"
	for name, c := range map[string]struct {
		statements string
		search     Search
	}{
		"new":                  {enqueue, nil},
		"in a savepoint":       {"savepoint s;" + enqueue + "; release s", nil},
		"many open savepoints": {enqueue + ";" + strings.Repeat(savepoint, maxTransactionsAboveXmax+10), nil},
		"bulk":                 {"select outbox.enqueue('test', 1, 'e', '{}', bulk => true)", LaneSearch{ForCapacity, 10}},
		"scheduled": {
			"select outbox.enqueue('test', 1, 'e', '{}', available_at => clock_timestamp() + interval '1 s'), pg_sleep(1)", LaneSearch{ForSchedule, 10},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			table.exec("create table other ()")
			o := table.own()
			o.claim(nil)
			writer := table.connect("begin", c.statements)
			o.mustClaim(c.search)
			for n := range int64(4) {
				table.insert(1)
				o.mark(o.mustClaim(c.search, n+2), published)
			}
			table.execIn(writer, "commit")
			if o.markAll(c.search, published)+o.markAll(c.search, published) != 1 { // the first claim may only see that it is due
				t.Error("the event was not claimed")
			}
		})
	}
}

func TestEveryCommitIsClaimedWithoutAScan(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	var writers sync.WaitGroup
	for range 6 {
		conn := table.connect()
		writers.Go(func() {
			for range 150 {
				if err := writeRandomly(t, conn); err != nil {
					t.Error(err)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { writers.Wait(); close(done) }()
	for isWriting := true; isWriting; {
		select {
		case <-done:
			isWriting = false
		default:
		}
		o.request.MaxEvents = 1 + rand.N(20)
		o.request.TryShort = rand.N(4) > 0
		o.mark(o.claim([]Search{nil, LaneSearch{ForCapacity, 3}, IDSearch{}}[rand.N(3)]), published)
	}
	o.mark(o.claim(nil), published)
	o.markAll(LaneSearch{ForCapacity, 100}, published)
	if left := one[[]int64](table, "select array(select sequence from outbox.events where status <> 'PUBLISHED')"); len(left) > 0 {
		t.Errorf("the events %v were never claimed", left)
	}
}

// writeRandomly runs a transaction that inserts events, uses savepoints, takes its time, and may be rolled back.
func writeRandomly(t *testing.T, conn *pgx.Conn) error {
	steps := []string{
		enqueue, enqueue, "savepoint s;" + enqueue, "savepoint s;" + enqueue + "; rollback to s", "select pg_sleep(random() ^ 8 / 10)",
		"select outbox.enqueue('test', 1, 'e', '{}', bulk => true)",
	}
	script := "begin;"
	for range 1 + rand.N(4) {
		script += steps[rand.N(len(steps))] + ";"
	}
	_, err := conn.Exec(t.Context(), fmt.Sprint(script, []string{"commit", "commit", "commit", "rollback"}[rand.N(4)]))
	return err
}

func TestSequenceOrClockThatGoesBackIsNoticed(t *testing.T) {
	t.Parallel()
	for name, goBack := range map[string]func(*table, *owner){
		"setval": func(table *table, _ *owner) { table.exec("select setval('outbox.events_sequence_seq', 3)") },
		"restart that has caught up": func(table *table, _ *owner) {
			table.exec("truncate outbox.events restart identity")
			table.insert(20)
		},
		"clock": func(_ *table, o *owner) { o.frontier.floor.time = o.frontier.floor.time.Add(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			o := table.own()
			table.insert(10)
			o.markAll(nil, published)
			goBack(table, o)
			table.insert(1)
			o.request.TryShort = true
			if _, err := o.tryClaim(nil); !errors.Is(err, ErrWentBack) {
				t.Errorf("the claim returns %v", err)
			}
			table.ownWith(o.Scanner, o.request.Term+1).markAll(nil, published)
			if n := one[int](table, "select count(*) from outbox.events where status <> 'PUBLISHED' or attempts <> 1"); n > 0 {
				t.Errorf("the next term has left or charged %d events", n)
			}
		})
	}
}

// Rows that were copied with their numbers must not move the frontier beyond the sequence.
func TestCopiedEventsHideNoNewOnes(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.exec(`insert into outbox.events (sequence, aggregate_type, aggregate_id, event_type, payload, status) overriding system value
		values (1000, 't', '1', 'copied', '{}', 'FAILED'), (1001, 't', '1', 'copied', '{}', 'PUBLISHING')`)
	o.mark(o.mustClaim(nil, 1000, 1001), published)
	o.mustClaim(nil)
	table.insert(1)
	o.mustClaim(nil, 1)
}

func TestScanFindsEventsBehindTheFrontier(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	o := table.own()
	table.insert(10)
	o.markAll(nil, published)
	table.exec(`update outbox.events set status = 'PENDING', published_at = null, finished_at = null, available_at = now() - interval '1 day',
		waits_for = case sequence when 1 then 'relay' else 'time' end where sequence <= 2`)
	found, err := o.Scan(t.Context(), &o.request.CommonArgs)
	if err != nil || !found.HasNew || found.DueIn[ForTime] > -23*time.Hour || len(found.Parked) > 0 {
		t.Fatalf("%+v, %v", found, err)
	}
	o.frontier.Include(found)
	o.mustClaim(LaneSearch{ForTime, 10}, 1, 2)
}
