package scanner

import (
	"slices"
	"testing"
	"time"
)

func TestScheduledEventsWaitForTheirTime(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1, "available_at", "now() + interval '1 hour'")
	table.insert(2, "available_at", "now() + interval '300 milliseconds'")
	claim, look := table.claimNew(s, plenty)
	claimed := len(claim.Events) // on a busy machine their time may have come
	if claimed < 2 && (look.NextDue == nil || *look.NextDue > 300*time.Millisecond) {
		t.Fatalf("%d events, the next in %v", claimed, look.NextDue)
	}
	table.eventually("the two are due", func() bool {
		claimed += len(table.claimDue(s, false).Events)
		return claimed == 2
	})
	if early := one[bool](table, `select bool_or(claim_expires_at - interval '1 minute' < created_at + interval '300 milliseconds')
		from outbox.events where status = 'PUBLISHING'`); early {
		t.Error("claimed before they were due")
	}
	if _, look := table.claimNew(s, plenty); look.NextDue == nil || *look.NextDue < 10*time.Second {
		t.Errorf("the next is due in %v, though the two are claimed and the third is an hour away", look.NextDue)
	}
}

// A transaction may schedule an event, and commit after its time. If it has very many savepoints, the frontier does not move meanwhile.
func TestLateCommitOfWhatWasDueIsClaimedWithoutAScan(t *testing.T) {
	t.Parallel()
	const insert = `insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, waits_for, available_at)
		values ('test', '1', 'late', '{}', 'time', clock_timestamp());`
	for _, test := range []struct {
		name, statement string
		events          int
	}{
		{"one event", insert, 1},
		// In PL/pgSQL, each block with an exception clause has a savepoint.
		{"many savepoints", "do $$ begin for i in 1..1100 loop begin " + insert + " exception when division_by_zero then null; end; end loop; end $$", 1100},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s := table.scanner(defaults())
			table.claimNew(s, plenty)
			late, err := table.connect().Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := late.Exec(t.Context(), test.statement); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				if _, state := table.claimNew(s, plenty); state.NextDue != nil {
					t.Fatalf("the next is due in %s", state.NextDue)
				}
			}
			if err := late.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			table.insert(1) // a new event with a notification must not hide the late ones
			if _, state, err := s.ClaimNew(t.Context(), false, plenty); err != nil || len(state.DueLanes) == 0 {
				t.Errorf("the next is due in %v after the commit, want now; %v", state.NextDue, err)
			}
			if claim := table.claimDue(s, false); len(claim.Events) != test.events {
				t.Errorf("claimed %d late events, want %d", len(claim.Events), test.events)
			}
		})
	}
}

// An event may be scheduled for the end of time.
func TestEventForTheYear9999HidesNothing(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(1, "available_at", "'9999-12-31'")
	table.insert(1, "available_at", "'infinity'")
	if _, state := table.claimNew(s, plenty); state.NextDue != nil && *state.NextDue < 24*time.Hour {
		t.Errorf("the next is due in %v", state.NextDue)
	}
	table.insertDue(1)
	if _, state := table.claimNew(s, plenty); len(state.DueLanes) == 0 {
		t.Errorf("the next is due in %v, want now", state.NextDue)
	}
	if claim := table.claimDue(s, false); len(claim.Events) != 1 {
		t.Errorf("claimed %d events, want the one that is due", len(claim.Events))
	}
}

// ORMs set available_at to the time of their own clock, which is after the begin of the transaction.
func TestProducersOwnNowIsNoSchedule(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(3, "available_at", "clock_timestamp()")
	if claim, _ := table.claimNew(table.scanner(defaults()), plenty); len(claim.Events) != 3 {
		t.Errorf("%d of 3 events were claimed as new ones", len(claim.Events))
	}
}

func TestScheduleHoldsWithoutTriggers(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.exec("alter table outbox.events disable trigger user")
	table.insert(1, "ordering_key", "'a'", "available_at", "now() + interval '1 hour'")
	table.insert(1, "ordering_key", "'a'")
	if got := table.publishAll(s); !slices.Equal(got, []int64{2}) {
		t.Errorf("published %v, want only the event that is not scheduled", got)
	}
}

// An ORM may write its local time to created_at and available_at.
func TestWrongTimeZoneOfAProducer(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	const local = "now() + interval '2 hours'"
	table.insert(51, "ordering_key", "'a'", "created_at", local, "available_at", local) // one more than a claim takes
	table.insert(1, "created_at", local, "available_at", "now() + interval '1 hour'")
	if got := table.publishAll(table.scanner(defaults())); len(got) != 51 || got[50] != 51 {
		t.Errorf("published %v, want 1 to 51", got)
	}
}

// A statement that schedules very many events may last until after their time. They still give way to live events.
func TestScheduleThatPassesDuringTheInsert(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.insert(1, "available_at", "(select statement_timestamp() + interval '3.1 seconds' from pg_sleep(3.2))")
	claim, state := table.claimNew(table.scanner(defaults()), plenty)
	if len(claim.Events) > 0 || !slices.Equal(state.DueLanes, []Lane{ScheduleLane}) {
		t.Errorf("%d new events, and the lanes %v are due", len(claim.Events), state.DueLanes)
	}
}
