package integration_test

import (
	"strings"
	"testing"
)

// shadows makes, for each of PostgreSQL's functions and operators that PL/pgSQL can imitate, one of the same name and types that fails.
// They stand for the functions of compatibility extensions, whose schema has to come before pg_catalog. A few others fit better than
// PostgreSQL's own, so they would be chosen wherever their schema is in the search_path.
const shadows = `
set check_function_bodies = off;
create schema compat;
create function compat.make_interval(secs text) returns text language sql as 'select secs';
create function compat.date_part(text, text) returns text language sql as 'select $1';
create function compat.cardinality(tid[]) returns int language plpgsql as $$ begin raise 'an overload of the search_path was called'; end $$;
create function compat.unnest(text[]) returns setof text language plpgsql as $$ begin raise 'an overload of the search_path was called'; end $$;
do $do$
declare
  f record;
begin
  for f in select *, pg_get_function_arguments(oid) as arguments, pg_get_function_result(oid) as result
           from pg_proc where pronamespace = 'pg_catalog'::regnamespace and prokind = 'f' and proname !~ '(in|out|recv|send)$'
  loop
    begin
      execute format('create function compat.%I(%s) returns %s language plpgsql as $$ begin raise ''%s of the search_path was called''; end $$',
                     f.proname, f.arguments, f.result, f.proname);
    exception when others then null; -- pseudo-types
    end;
  end loop;
  for f in select *, row_number() over () as n from pg_operator
           where oprnamespace = 'pg_catalog'::regnamespace and oprkind = 'b'
  loop
    begin
      execute format('create function compat.operator_%s(%s, %s) returns %s language plpgsql as $$ begin raise ''%%'', ''%s of the search_path was called''; end $$',
                     f.n, f.oprleft::regtype, f.oprright::regtype, f.oprresult::regtype, f.oprname);
      execute format('create operator compat.%s (leftarg = %s, rightarg = %s, function = compat.operator_%s)',
                     f.oprname, f.oprleft::regtype, f.oprright::regtype, f.n);
    exception when others then null;
    end;
  end loop;
end $do$`

// A database may have functions and operators that come before PostgreSQL's own. They are for others: neither the program nor the
// functions of the schema call them, whoever calls these.
//
//test:slow needs PgBouncer
func TestFunctionsOfTheSearchPath(t *testing.T) {
	t.Parallel()
	o := newEmptyOutbox(t, "outbox")
	shadowed := o.databaseURL
	o = newOutboxAt(t, shadowed+"&search_path=public", "outbox") // the test itself sees none of them
	o.exec(shadows)
	if n := o.count("select count(distinct proname) from pg_proc where pronamespace = 'compat'::regnamespace and proname in ('now', 'age', 'make_interval', 'set_config')"); n != 4 {
		t.Fatalf("%d of 4 shadows were made", n)
	}
	o.exec("do $$ begin execute format('alter database %I set search_path = compat, pg_catalog, public', current_database()); end $$")
	o = o.via(shadowed, o.amqpURL)
	works := func(o *outbox, args ...string) {
		t.Helper()
		if code, said := o.run(args...); code != 0 || strings.Contains(said, "search_path") {
			t.Errorf("%s: exit code %d\n%s", strings.Join(args, " "), code, said)
		}
	}
	pooled := o.behindPooler(o.databaseURL)
	works(pooled, "migrate")
	c := o.consume("order.*")
	for name, through := range map[string]*outbox{"direct": o, "pooled": pooled, "pooled by session": o.behindPooler("", "pool_mode = session")} {
		t.Run(name, func(t *testing.T) {
			o.exec("truncate outbox.events")
			before := c.events()
			relay := through.relay(noScan, "--lease=2s", "--confirm-timeout=1s").ready()
			conn := o.connect()
			for _, call := range append([]string{
				"insert into outbox.events (aggregate_type, aggregate_id, event_type, payload) values ('order', '1', 'order.placed', '{\"number\": 1}')",
				"select outbox.enqueue('order', '1', 'order.placed', '{\"number\": 2}')",
				"select outbox.enqueue('order', '1', 'order.placed', '{\"number\": 3}', available_at => '2000-01-01')",
				"select outbox.enqueue('order', '1', 'nobody.wants', '{}')",
				"select outbox.cancel(outbox.enqueue('order', '1', 'order.placed', '{}', available_at => 'infinity'))",
			}, inboxCalls...) {
				if _, err := conn.Exec(t.Context(), call); err != nil {
					t.Errorf("%s: %v", call, err)
				}
			}
			if err := conn.Close(t.Context()); err != nil {
				t.Error(err)
			}
			if t.Failed() {
				return
			}
			o.eventually("three are consumed", func() bool { return c.events() >= before+3 })
			o.eventually("the fourth has failed", func() bool {
				return o.count("select count(*) from outbox.events where status = 'PUBLISHED' or status = 'FAILED'") == 4
			})
			for _, path := range []string{"/api/status", "/api/events", "/ui/", "/ui/failures"} {
				if status, said := relay.answer(path); status != 200 || strings.Contains(said, "search_path") {
					t.Errorf("%s: %d %s", path, status, said)
				}
			}
			relay.stop()
			if said := relay.log.String(); strings.Contains(said, "search_path") {
				t.Error(said)
			}
			works(through, "status")
			works(through, "list")
			works(through, "enqueue", "--aggregate-type=order", "--aggregate-id=1", "--event-type=order.placed", "--payload={}")
			works(through, "redeliver", "--status=FAILED", "--reason=test", "--yes")
			works(through, append([]string{"doctor"}, o.flags()...)...)
			works(through, "prune", "--older-than=0s")
		})
	}
}
