-- Describes the table of events in one row (doctor.tableState).
select coalesce(c.reloptions, '{}') as storage_parameters, coalesce(s.n_live_tup, 0) as live_rows, coalesce(s.n_dead_tup, 0) as dead_rows,
       s.last_autovacuum
from pg_class c left join pg_stat_user_tables s on s.relid = c.oid
where c.oid = {{.table_literal}}::regclass
