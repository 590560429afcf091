-- Looks for a lock that readers or writers of the outbox would have to wait for. That includes a lock that is itself still awaited. The
-- schema may also contain tables of the application, which do not matter.
--   @schema     name of the outbox's schema
--   @tables     names of the tables and views to check
--   @to_write   whether locks count that stop only writers
-- Returns at most one row (admin.LockError).
select c.relname::text as "table", coalesce('pid ' || l.pid, 'a prepared transaction') as holder
from pg_locks l
join pg_class c on c.oid = l.relation
join pg_namespace n on n.oid = c.relnamespace
where l.locktype = 'relation' and (l.mode = 'AccessExclusiveLock' or @to_write::boolean and l.mode in ('ExclusiveLock', 'ShareRowExclusiveLock', 'ShareLock'))
  and l.database = (select oid from pg_database where datname = current_database())
  and n.nspname = @schema::text and c.relname::text = any (@tables::text[])
order by l.granted desc, c.relname
limit 1
