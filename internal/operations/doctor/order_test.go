package doctor

import (
	"testing"

	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
	"github.com/outbox-relay/outbox-relay/sql"
)

// examineOrder runs only the check of order.
func (env *testEnv) examineOrder() []setup.Finding {
	c := &checker{opts: env.o, statements: sql.ForDoctor("outbox"), conn: env.conn}
	c.run(env.tb.Context(), "order", c.checkOrder)
	return c.findings
}

// The test writes the rows itself, because it can't make a relay stall or a clock go back at the right moment. Each case changes one thing
// in a pair of events that shows a missing lock. Package integration_test has the cases with a real relay.
func TestOrderIsJudgedOnlyByClearEvidence(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	const insertPair = `insert into outbox.events
		(aggregate_type, aggregate_id, event_type, payload, ordering_key, status, waits_for, wake, created_at, claimed_at, published_at, finished_at)
		select 'order', '1', type, '{}', 'order/1', 'PUBLISHED', 'nothing', 'notify',
		       now() - interval '1h', now() - claimed::interval, now() - published::interval, now() - interval '10m'
		from (values ('first', '30m', '29m'), ('second', '40m', '39m')) as e (type, claimed, published)`
	env.exec("alter table outbox.events disable trigger events_follow_status", insertPair)
	env.want(env.examineOrder(), "order", setup.Warning, `for 1 key: 1 of 2 recent events with an ordering key came after a later one. The last was 10m`)
	env.want(env.examineOrder(), "order", setup.Warning, `when "second" overtook "first" with the key "order/1"`)

	for name, change := range map[string]string{
		"another key":               "ordering_key = 'order/2' where event_type = 'first'",
		"no key":                    "ordering_key = ''",
		"one claim and a slow mark": "claimed_at = now() - interval '40m'",
		"claimed again in flight":   "published_at = now() - interval '39m 1s', finished_at = now() where event_type = 'first'",
		"claimed again, slow mark":  "finished_at = now() - interval '11m' where event_type = 'first'",
		"taken over in a backlog":   "takeovers = 1, wake = 'backlog' where event_type = 'first'",
		"new term of the relay":     "wake = 'reconnect' where event_type = 'first'",
		"the sequence went back":    "created_at = now() - interval '31m' where event_type = 'first'",
		"finished by hand":          "claim_expires_at = now() where event_type = 'second'",
		"a day ago":                 "finished_at = now() - interval '24h 1m'",
	} {
		env.exec("delete from outbox.events", insertPair, "update outbox.events set "+change)
		if f := env.examineOrder()[0]; f.Level != setup.OK {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

// All events have one key, and were finished in the reverse order. The table has no statistics, so PostgreSQL would rather read all of it.
func TestCheckOfOrderReadsOnlyTheLastEvents(t *testing.T) {
	t.Parallel()
	env := newTestEnv(t)
	env.exec("alter table outbox.events set (autovacuum_enabled = off)", `insert into outbox.events
		(aggregate_type, aggregate_id, event_type, payload, ordering_key, status, waits_for, wake, created_at, claimed_at, published_at, finished_at)
		select 'a', '1', 't', '{}', 'k', 'PUBLISHED', 'nothing', 'notify', now() - interval '1 day', at, at, at
		from generate_series(1, 30000) n, lateral (select now() - n * interval '1ms') as t (at)`)

	env.want(env.examineOrder(), "order", setup.Warning, "9,999 of 10,000 recent events")

	var rowsRead int
	stacktest.Eventually(t, "the session has reported its statistics", func() bool {
		const query = "select seq_tup_read + idx_tup_fetch from pg_stat_user_tables where relname = 'events'"
		if err := env.conn.QueryRow(t.Context(), query).Scan(&rowsRead); err != nil {
			t.Fatal(err)
		}
		return rowsRead > 0
	})
	if rowsRead > maxOrderEvents+100 {
		t.Errorf("the check has read %d rows", rowsRead)
	}
}
