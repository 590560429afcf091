package integration_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// haveTheLeastPrivileges looks whether the logins of docs/setup.md may do what they need, and no more.
func haveTheLeastPrivileges(t *testing.T, o *outbox) {
	as := func(user string) string { return strings.Replace(o.databaseURL, "//postgres:", "//"+user+":", 1) }
	writer, relay, operator := as("shop"), as("relay"), as("ann")
	mayUseTheInboxAndNothingElse(t, as("billing"))
	o.exec("grant pg_read_all_stats to outbox_relay, outbox_operator") // from PostgreSQL 16 on their maker can't

	o.exec(`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, status, published_at)
		values ('order', '1', 'an old one', '{}', 'PUBLISHED', now() - interval '1 year')`)
	c := o.consume()
	running := o.via(relay, o.amqpURL).relay(noScan, "--lease=2s", "--confirm-timeout=1s").ready()
	conn, err := pgx.Connect(t.Context(), writer)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	for _, allowed := range []string{
		`insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('order', '1', 'order.placed', '{"number": 1}')`,
		`select outbox.enqueue('order', '1', 'order.placed', '{"number": 2}')`,
		`select outbox.enqueue('order', '1', 'order.placed', '{"number": 3}', available_at => now() + interval '500 milliseconds')`,
	} {
		if _, err := conn.Exec(t.Context(), allowed); err != nil {
			t.Errorf("a writer's %s: %v", allowed, err)
		}
	}
	for _, forbidden := range []string{
		"select * from outbox.events", "update outbox.events set status = 'PENDING'", "delete from outbox.events",
		"truncate outbox.events", "drop view outbox.schema_version", "create table outbox.mine ()",
		"select * from outbox.inbox_failures", "select outbox.give_up('billing', gen_random_uuid(), 'why')",
	} {
		if _, err := conn.Exec(t.Context(), forbidden); err == nil {
			t.Errorf("a writer may %s", forbidden)
		}
	}
	code, said := o.via(operator, o.amqpURL).run("enqueue", "--aggregate-type=order", "--aggregate-id=1", "--event-type=order.placed",
		`--payload={"number": 4}`)
	if code != 0 {
		t.Errorf("an operator's enqueue: %s", said)
	}
	o.eventually("all are consumed", func() bool { return c.events() == 4 })
	o.allPublished()
	if code, said := o.via(operator, o.amqpURL).run("status"); code != 0 || !strings.Contains(said, "relays connected:") {
		t.Errorf("an operator's status: exit code %d and %s", code, said)
	}
	mayDoOnlyWhatTheFunctionsDo(t, operator, writer)
	o.eventually("the old one is pruned", func() bool {
		return o.count("select count(*) from outbox.events where event_type = 'an old one'") == 0
	})
	if _, err := conn.Exec(t.Context(), "begin; select pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}
	o.eventually("the relay sees a writer's open transaction", func() bool {
		return running.metric("outbox_oldest_transaction_age_seconds") > 1
	})
	running.stop()
	if strings.Contains(running.log.String(), "permission denied") {
		t.Error("the relay lacks a privilege")
	}
}

// inboxCalls call each function of the inbox. Some are called twice, because they then update a row.
var inboxCalls = []string{
	"select outbox.first_seen('billing', '0191e9a0-0000-7000-8000-000000000001')",
	"select outbox.is_latest('billing', 'shop', 'order', '1', 1)",
	"select outbox.is_latest('billing', 'shop', 'order', '1', 2)",
	"select outbox.count_failure('billing', '0191e9a0-0000-7000-8000-000000000001', 'why')",
	"select outbox.count_failure('billing', '0191e9a0-0000-7000-8000-000000000001', 'why')",
	"select outbox.retry_or_give_up('billing', '0191e9a0-0000-7000-8000-000000000001', 'why')",
	"select outbox.retry_when_available('billing', '0191e9a0-0000-7000-8000-000000000001', 'why')",
	"select outbox.give_up('billing', '0191e9a0-0000-7000-8000-000000000001', 'why', 'billing')",
	"select outbox.forget_failures('billing', '0191e9a0-0000-7000-8000-000000000001')",
	"select outbox.prune_inbox('billing')",
	"select outbox.begin_attempt('billing', '0191e9a0-0000-7000-8000-000000000002', '0191e9a0-0000-7000-8000-000000000003')",
	"select outbox.record_ordered('billing')",
	"select outbox.prefetch_after_crash('billing')",
	"select outbox.end_attempt('billing', '0191e9a0-0000-7000-8000-000000000002')",
}

func mayUseTheInboxAndNothingElse(t *testing.T, consumer string) {
	conn, err := pgx.Connect(t.Context(), consumer)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	for _, allowed := range inboxCalls {
		if _, err := conn.Exec(t.Context(), allowed); err != nil {
			t.Errorf("a consumer's %s: %v", allowed, err)
		}
	}
	for _, forbidden := range []string{
		"select * from outbox.events", "truncate outbox.inbox", "select outbox.cancel(gen_random_uuid())",
		"update outbox.inbox set processed_at = now()",
		"insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('order', '1', 'order.placed', '{}')",
	} {
		if _, err := conn.Exec(t.Context(), forbidden); err == nil {
			t.Errorf("a consumer may %s", forbidden)
		}
	}
}

func mayDoOnlyWhatTheFunctionsDo(t *testing.T, operator, writer string) {
	conn, err := pgx.Connect(t.Context(), operator)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.Background()) }()
	var id, status, who string
	const later = "select outbox.enqueue('order', '1', 'order.placed', '{}', available_at => now() + interval '1 day')"
	if err := conn.QueryRow(t.Context(), later).Scan(&id); err != nil {
		t.Fatal(err)
	}
	// A table of the operator's own must not stand in for anything that the functions use.
	for _, allowed := range []string{
		"create temporary table events ()",
		"set search_path = pg_temp, outbox",
		"select * from outbox.discard(array['" + id + "'::uuid], 'a test event', os_user => 'ann')",
		"select * from outbox.redeliver(array['" + id + "'::uuid], 'it is discarded, so this does nothing')",
		"select * from outbox.correct(array['" + id + "'::uuid], 'nor does this', routing_key => 'x')",
	} {
		if _, err := conn.Exec(t.Context(), allowed); err != nil {
			t.Errorf("an operator's %s: %v", allowed, err)
		}
	}
	const look = "select e.status, a.db_user from outbox.events e join outbox.audit a on e.id = any (a.event_ids) where e.id = $1"
	if err := conn.QueryRow(t.Context(), look, id).Scan(&status, &who); err != nil || status != "DISCARDED" || who != "ann" {
		t.Errorf("status %s, by %s, %v", status, who, err)
	}
	for _, forbidden := range []string{
		"update outbox.events set status = 'PENDING'", "delete from outbox.events", "delete from outbox.audit",
		"delete from outbox.inbox_failures", "select outbox.give_up('billing', gen_random_uuid(), 'why')",
		"insert into outbox.audit (action, reason, event_ids) values ('discard', 'x', '{}')",
		"insert into outbox.events (aggregate_type, aggregate_id, event_type, payload, attempts) values ('order', '1', 'x', '{}', 1)",
	} {
		if _, err := conn.Exec(t.Context(), forbidden); err == nil {
			t.Errorf("an operator may %s", forbidden)
		}
	}
	shop, err := pgx.Connect(t.Context(), writer)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = shop.Close(context.Background()) }()
	if _, err := shop.Exec(t.Context(), "select outbox.discard(array['"+id+"'::uuid], 'x')"); err == nil {
		t.Error("a writer may discard")
	}
}

// migrateWithRoles makes the outbox and the roles of sql/grants.sql.
func (o *outbox) migrateWithRoles() {
	o.tb.Helper()
	o.migrate()
	o.exec(sql.GrantStatements(o.schema))
}

// as makes a user with a role, and gives its URL of the database.
func (o *outbox) as(user, role string) string {
	o.tb.Helper()
	o.exec("create role " + user + " login in role " + role)
	return strings.Replace(o.databaseURL, "//postgres:", "//"+user+":", 1)
}
