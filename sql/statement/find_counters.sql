-- Returns the oid of the sequence commits for each schema. It leaves out a schema if check_commits.sql would fail or wait for its sequence.
--   @schemas   the schemas
select nspname::text as schema, c.oid as counter
from pg_namespace n join pg_class c on relnamespace = n.oid and relname = 'commits'
where nspname = any (@schemas::text[]) and case relkind when 'S' then has_sequence_privilege(c.oid, 'select') end
  and c.oid not in (select relation from pg_locks
                    where locktype = 'relation' and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
                      and database = (select oid from pg_database where datname = current_database()))
