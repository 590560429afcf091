-- Describes the server. Returns one row (doctor.serverState).
select current_setting('server_version') as version, current_setting('server_version_num')::int as version_number,
       pg_is_in_recovery() as is_standby, clock_timestamp() as now, current_setting('autovacuum')::boolean as autovacuum,
       current_setting('max_prepared_transactions')::int as max_prepared, current_setting('citus.version', true) is not null as has_citus,
       exists (select from pg_db_role_setting, unnest(setconfig) setting where setting ~* '^outbox_relay.notify=(off|false|no|0)$'
                 and setdatabase in (0, (select oid from pg_database where datname = current_database())))
       or exists (select from pg_trigger t join pg_class c on c.oid = tgrelid join pg_namespace n on n.oid = relnamespace
                  where nspname = {{.schema_literal}} and relname = 'events' and tgname = 'events_notify' and tgenabled = 'D') as is_notify_off
