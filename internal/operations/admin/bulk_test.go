package admin

import "testing"

func TestMassRedeliveryGivesWay(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for events, want := range map[int]string{maxLiveRedelivery: "time", batchSize + 1: "capacity"} {
		b.exec("delete from events")
		b.exec(`insert into events (aggregate_type, aggregate_id, event_type, payload, status, waits_for)
			select 'order', n, 'order.placed', '{}', 'DEAD', 'operator' from generate_series(1, $1) n`, events)
		change := byFilter("redeliver", withStatus("DEAD"))
		b.applyTo(change, b.preview(change).Selection, nil)
		if got := one[string](b, "select string_agg(distinct waits_for, ', ') from events"); got != want {
			t.Errorf("%d events wait for %s; want %s", events, got, want)
		}
	}
}
