-- Describes the server. Returns one row (doctor.serverState).
select current_setting('server_version') as version, current_setting('server_version_num')::int as version_number,
       pg_is_in_recovery() as is_standby, clock_timestamp() as now, current_setting('autovacuum')::boolean as autovacuum,
       current_setting('max_prepared_transactions')::int as max_prepared, current_setting('citus.version', true) is not null as has_citus
