-- Returns the other transactions that hold a lock for which a migration may have to wait, the oldest first (sql.lockHolder). Only a role with
-- pg_read_all_stats sees how old the transactions of other roles are.
--   @schema   the schema
select distinct on (xact_start, id) concat(l.pid, ' ', l.virtualtransaction) as id,
       coalesce('pid ' || l.pid || ' (' || concat_ws(', ', coalesce(nullif(application_name, ''), backend_type), 'role ' || usename,
                                                     'open for ' || date_trunc('second', clock_timestamp() - xact_start)) || ')',
                'a prepared transaction') as description
from pg_locks l
left join pg_stat_activity a on a.pid = l.pid
where l.granted and l.pid is distinct from pg_backend_pid() and l.database = (select oid from pg_database where datname = current_database())
  and (l.relation in (select c.oid from pg_class c join pg_namespace n on n.oid = relnamespace where nspname = @schema::text)
       or l.classid = 'pg_namespace'::regclass and l.objid = (select oid from pg_namespace where nspname = @schema::text)
       or l.locktype = 'advisory' and (l.classid::bigint << 32 | l.objid::bigint) = hashtextextended(@schema::text, 1))
  and l.mode <> 'SIReadLock'
order by xact_start, id
