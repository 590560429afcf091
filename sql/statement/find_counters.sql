-- Returns the oid of the sequence commits for each schema in which the current role may read it.
--   @schemas       the schemas
--   @skip_locked   whether to leave out the sequences for which check_commits.sql would have to wait; that reads all of pg_locks
select nspname::text as schema, c.oid as counter
from pg_namespace n join pg_class c on relnamespace = n.oid and relname = 'commits'
where nspname = any (@schemas::text[]) and case relkind when 'S' then has_sequence_privilege(c.oid, 'select') end
  and c.oid not in (select relation from pg_locks
                    where @skip_locked::boolean and locktype = 'relation'
                      and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
                      and database = (select oid from pg_database where datname = current_database()))
