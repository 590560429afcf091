-- Reads from the system catalogs what could keep relays from working, such as row level security or a disabled trigger.
--   @schema   the schema
--   @roles    the database roles of relays; if empty, the current role is checked
-- Returns one row for each role (setup.setupRow), or no row if the schema contains no outbox.
with outbox as materialized (
  select n.oid as schema, quote_ident(nspname) || '.' as prefix, pg_notification_queue_usage() as queue,
         (select oid from pg_class where relnamespace = n.oid and relname = 'events') as events,
         (select oid from pg_class where relnamespace = n.oid and relname = 'events_sequence_seq') as sequence
  from pg_namespace n
  where nspname = @schema::text and exists (select from pg_class where relnamespace = n.oid and relname = 'schema_version' and relkind = 'v')
), role as materialized (
  select * from pg_roles
  where rolname = any (case when cardinality(@roles::text[]) > 0 then @roles::text[] else array[current_user::text] end)
), secured as materialized ( -- the table, if it has row level security; follows check_enable_rls in PostgreSQL's source
  select r.oid as role, prefix || quote_ident(relname) as name, bool_or(not coalesce(one, false)) as hidden,
         bool_or(not coalesce(all_rows, false)) as filtered
  from outbox
  join pg_class c on c.oid = events and relrowsecurity
  join role r on not rolsuper and not rolbypassrls and (relforcerowsecurity or not pg_has_role(r.oid, relowner, 'usage'))
  cross join (values ('r'), ('w')) as needed (command)
  cross join lateral (
    select bool_or(polpermissive) as one,
           bool_or(polpermissive and pg_get_expr(polqual, polrelid) = 'true') and bool_and(polpermissive) as all_rows
    from pg_policy
    where polrelid = c.oid and polcmd::text in ('*', command)
      and exists (select from unnest(polroles) as granted where granted = 0 or pg_has_role(r.oid, granted, 'usage'))) policies
  group by 1, 2
)
select r.rolname::text as role,
       coalesce(has_table_privilege(r.oid, events, 'update') or pg_has_role(r.oid, to_regrole('outbox_relay')::oid, 'member'), false) as is_relay,
       (select name from secured where role = r.oid and hidden) as hidden_table,
       (select name from secured where role = r.oid and filtered and not hidden) as filtered_table,
       (select min(most) from (values (rolconnlimit), (datconnlimit)) as limits (most) where most >= 0 and not rolsuper) as connection_limit,
       events is not null as table_exists,
       exists (select from pg_class where oid = events and relkind = 'p')
         or exists (select from pg_inherits i join pg_class c on c.oid = inhrelid join pg_namespace n on n.oid = c.relnamespace
                    where inhparent = events and nspname like '\_timescaledb\_%') as partitioned,
       pg_is_in_recovery() or current_setting('transaction_read_only')::boolean as read_only,
       (select seqcache from pg_sequence where seqrelid = sequence) as sequence_cache,
       exists (select from pg_attrdef d join pg_attribute a on attrelid = adrelid and attnum = adnum
               where adrelid = events and attname = 'redeliveries' and pg_get_expr(adbin, adrelid) like '%pg_current_xact_id%') as gets_xid_first,
       exists (select from pg_trigger where tgrelid = events and tgname = 'events_notify' and tgenabled in ('O', 'A')) as trigger_enabled,
       coalesce((select replace(pg_get_triggerdef(t.oid), '"', '') -- without the quotes that quote_all_identifiers adds
                 from pg_trigger t where tgrelid = events and tgname = 'events_notify'), '') as trigger_definition,
       exists (select from pg_class where relnamespace = schema and relname = 'commits') as has_counter,
       (select string_agg(coalesce('role ' || (select rolname from pg_roles where oid = nullif(setrole, 0)), 'this database') || ' has ' || setting, ', ')
        from pg_db_role_setting, unnest(setconfig) setting
        where setdatabase in (0, d.oid) and setting ~* '^(session_replication_role=replica|outbox_relay.notify=(off|false|no|0))$') as trigger_off_for,
       queue as queue_usage,
       case when queue > 0.1 then
         (select format('pid %s (%s, database %s), open for %s', pid, coalesce(nullif(application_name, ''), usename), datname,
                        date_trunc('second', clock_timestamp() - xact_start))
          from pg_stat_activity where xact_start is not null and pid <> pg_backend_pid() and backend_type = 'client backend'
          order by xact_start limit 1) end as queue_blocker
from outbox cross join role r join pg_database d on d.datname = current_database()
order by 1
