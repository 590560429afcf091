package sql_test

import (
	"reflect"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// PL/pgSQL looks up the type of a variable at the first call in a session, and keeps it for later calls, even if they have another
// search_path and another role.
func TestFunctionsDoNotDependOnTheCallersSearchPath(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	const unsafe = `select coalesce(string_agg(proname, ', '), '') from pg_proc p join pg_language l on l.oid = prolang
		where pronamespace = 'outbox'::regnamespace and not coalesce('search_path=pg_catalog, pg_temp' = any (proconfig), false)
		  and (prosecdef or lanname <> 'sql' and prosrc ~* '\mdeclare\M')`
	if names := one[string](t, conn, unsafe); names != "" {
		t.Errorf("these functions are SECURITY DEFINER or declare variables, so they need `set search_path = pg_catalog, pg_temp`: %s", names)
	}
	const byName = `select coalesce(string_agg(proname, ', '), '') from pg_proc
		where pronamespace = 'outbox'::regnamespace and prosecdef and prosqlbody is null and proname <> 'notify_relays'`
	if names := one[string](t, conn, byName); names != "" {
		t.Errorf("these functions are SECURITY DEFINER, so their bodies must be BEGIN ATOMIC: %s", names)
	}
	const public = `select coalesce(string_agg(proname, ', '), '') from pg_proc
		where pronamespace = 'outbox'::regnamespace and prosecdef and has_function_privilege('public', oid, 'execute')`
	if names := one[string](t, conn, public); names != "" {
		t.Errorf("every role may call these SECURITY DEFINER functions: %s", names)
	}
}

// temporaryTypes hides each type of PostgreSQL behind a temporary domain. Its check fails if it is evaluated inside a SECURITY DEFINER
// function, which it recognizes by the search_path.
const temporaryTypes = `
create function pg_temp.check_caller() returns boolean language plpgsql as $$ begin
  if current_setting('search_path') = 'pg_catalog, pg_temp' then raise 'code of the caller runs as the owner'; end if;
  return true;
end $$;
do $$ declare name pg_catalog.text; begin
  for name in select typname from pg_type where typnamespace = 'pg_catalog'::regnamespace and typtype = 'b' and typcategory <> 'A' loop
    execute format('create domain pg_temp.%I as pg_catalog.%1$I check (pg_temp.check_caller())', name);
  end loop;
end $$`

// callWithNulls calls each function that is not SECURITY DEFINER, so that PL/pgSQL compiles it with the caller's search_path.
const callWithNulls = `
do $$ declare f record; begin
  for f in select proname, array_to_string(array_fill('null'::pg_catalog.text, array[pronargs::int]), ', ') as nulls
           from pg_proc where pronamespace = 'outbox'::pg_catalog.regnamespace and not prosecdef loop
    begin
      execute format('select outbox.%I(%s)', f.proname, f.nulls);
    exception when others then null;
    end;
  end loop;
end $$`

// overloads adds namesakes for each function of the outbox, each with another type for one parameter. They are procedures, so a statement
// that chooses one fails as soon as it is parsed.
const overloads = `
do $$ declare f record; begin
  for f in
    select proname, string_agg(format('%I %s', proargnames[i], case when i = changed then other else proargtypes[i - 1]::regtype end), ', ' order by i) as parameters
    from pg_proc, generate_series(pronargs - pronargdefaults, pronargs::int) passed, generate_series(1, passed) changed, generate_series(1, passed) i,
         unnest('{text,varchar,name,int2,int4,int8,numeric,float8,bool,json,jsonb,timestamp,timestamptz,uuid,text[],varchar[],int4[],int8[]}'::regtype[]) other
    where pronamespace = 'outbox'::regnamespace and other <> proargtypes[changed - 1]
      and proname <> 'enqueue' -- only producers call it, with their own rights
    group by oid, passed, changed, other
  loop
    execute format('create procedure outbox.%I(%s) language sql as %L', f.proname, f.parameters, '');
  end loop;
end $$`

// allCalls leads to each call that one PL/pgSQL function makes of another. Each literal has its exact type, so that the test itself chooses
// no overload.
const allCalls = `
do $$ declare
  why constant pg_catalog.text := 'a test';
  key constant pg_catalog.text := 'key';
  ids pg_catalog.uuid[];
begin
  ids := array(select outbox.enqueue('order', '1', 'order.placed', '{}', ordering_key => key,
                                     available_at => clock_timestamp() + interval '1 hour' * (n = 1)::int) from generate_series(1, 2) n);
  assert outbox.cancel(ids[1]) = 'cancelled';
  update outbox.events set status = 'DEAD' where id = ids[2];
  assert (select done from outbox.redeliver(ids[2:2], why));
  update outbox.events set status = 'DEAD' where id = ids[2];
  assert (select done from outbox.correct(ids[2:2], why, key, key, '{"a": 1}'::pg_catalog.jsonb, '{"type": "a"}'::pg_catalog.jsonb));
  assert (select done from outbox.discard(ids[2:2], why));
  assert outbox.pause(key, why) and outbox.resume(key, why);
  perform outbox.begin_attempt(key, ids[1], ids[2]);
  assert outbox.retry_or_give_up(key, ids[1], why, key, 2) > 0;
  assert outbox.retry_when_available(key, ids[1], why) > 0;
  assert outbox.retry_or_give_up(key, ids[1], why, key, 2) is null;
  set constraints all immediate;
end $$`

func TestTemporaryTypesOfACallerDoNotRunAsTheOwner(t *testing.T) {
	t.Parallel()
	conn := open(t, migrated(t).Config().ConnString()) // the session that has created the functions has compiled them, too
	exec(t, conn, temporaryTypes)
	exec(t, conn, callWithNulls)
	exec(t, conn, "begin; set local track_functions = 'pl'")
	exec(t, conn, allCalls)
	const uncalled = `select coalesce(string_agg(proname, ', '), '') from pg_proc p join pg_language l on l.oid = prolang
		where pronamespace = 'outbox'::pg_catalog.regnamespace and lanname = 'plpgsql' and pg_stat_get_xact_function_calls(p.oid) is null`
	if names := one[string](t, conn, uncalled); names != "" {
		t.Errorf("allCalls has to call these functions: %s", names)
	}
}

// PostgreSQL chooses the function whose parameter types fit best, so each call has to pass the exact types.
func TestNoCallChoosesAnOverload(t *testing.T) {
	t.Parallel()
	conn := migrated(t)
	exec(t, conn, overloads)
	exec(t, conn, sql.AtomicFunctions("outbox")) // because they choose what they call when they are created
	exec(t, conn, allCalls)
	exec(t, conn, "select fmgr_sql_validator(p.oid) from pg_proc p join pg_language l on l.oid = prolang "+
		"where pronamespace = 'outbox'::regnamespace and lanname = 'sql' and prokind = 'f'")
	for name, text := range allStatements() {
		numbered, _, err := pgx.NamedArgs{}.RewriteQuery(t.Context(), conn, text, nil)
		if err == nil {
			_, err = conn.PgConn().Prepare(t.Context(), "", numbered, nil)
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// allStatements returns the statements for the schema outbox by their names.
func allStatements() map[string]string {
	all := map[string]string{}
	add := func(statements any) {
		for field, value := range reflect.ValueOf(statements).Elem().Fields() {
			variants, ok := value.Interface().(map[string]string)
			if !ok {
				variants = map[string]string{"": value.String()}
			}
			for variant, text := range variants {
				all[field.Name+" "+variant] = text
			}
		}
	}
	add(sql.ForRelay("outbox"))
	add(sql.ForOperators("outbox"))
	add(sql.ForDoctor("outbox"))
	all["ListEvents given up"] = sql.ForGivenUp("outbox").ListEvents
	return all
}
