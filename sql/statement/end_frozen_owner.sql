-- Ends the sessions that have locked the owner's row, and wait for their client. No timeout ends a session whose relay has frozen while it
-- was reading a large claim. Those that this role may not end are left out, because any login can take such a lock.
select pg_terminate_backend(pid) from pg_stat_activity
where wait_event_type = 'Client' and (pg_has_role(usesysid, 'usage') or pg_has_role('pg_signal_backend', 'usage')) and pid in (
  select pid from pg_locks
  where relation = {{.owner_literal}}::regclass and mode in ('RowShareLock', 'RowExclusiveLock')
    and database = (select oid from pg_database where datname = current_database()))
