package scanner

import "testing"

// Another program, or a person with psql, may write rows whose status does not fit their timestamps. The relay claims them nevertheless.
func TestEventsWrittenByHandAreClaimed(t *testing.T) {
	t.Parallel()
	const insert = "insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, "
	for name, statement := range map[string]string{
		"copied from another outbox as FAILED": insert + "status) values ('t', '1', 'copied', '{}', 'FAILED')",
		"taken from its claim":                 insert + "status) values ('t', '1', 'copied', '{}', 'PUBLISHING')",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := newTable(t)
			s := table.scanner(defaults())
			table.insert(1)
			table.claimNew(s, plenty)
			table.exec(statement)
			table.eventually("it is claimed", func() bool {
				claim, _, err := s.ClaimNew(t.Context(), true, plenty)
				if err != nil {
					t.Fatal(err)
				}
				table.expireLeases(s)
				return len(claim.Events)+len(table.claimDue(s, false).Events) == 1
			})
		})
	}
}

// If the table is truncated and its sequence restarted while a relay runs, new events do not wait for a scan.
func TestSequenceThatBeginsAnewIsNoticed(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	last := 100
	table.insert(last)
	for _, n := range []int{1, 1, 5} { // fewer events than before, as many, and more
		table.eventually("the frontier is above all events", func() bool {
			table.claimNew(s, plenty)
			return s.isFrontierValid() && s.frontier.lowestSequence() > int64(last) // the first connection resets the frontier once
		})
		table.exec("truncate outbox.events restart identity")
		table.insert(n)
		claim, _ := table.claimNew(s, plenty)
		if claim.More {
			rest, _ := table.claimNew(s, plenty)
			claim.Events = append(claim.Events, rest.Events...)
		}
		if len(claim.Events) != n {
			t.Errorf("claimed %d events, want %d", len(claim.Events), n)
		}
		last = n
	}
}

func TestScanFindsEventsBeforeTheFrontier(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	s := table.scanner(defaults())
	table.insert(10)
	table.eventually("the frontier is above all events", func() bool {
		table.publishAll(s)
		return s.isFrontierValid() && s.frontier.lowestSequence() > 10
	})
	table.exec(`update outbox.events set status = 'PENDING', published_at = null, finished_at = null, available_at = now() - interval '1 day',
		waits_for = case sequence when 1 then 'relay' else 'time' end where sequence <= 2`)
	if got := table.publishAll(s); len(got) > 0 {
		t.Fatalf("published %v without a scan", got)
	}
	if _, err := s.Scan(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := table.publishAll(s); len(got) != 2 {
		t.Errorf("published %v after the scan, want 1 and 2", got)
	}
}
