-- Finds everything that keeps vacuum from removing dead rows: open and prepared transactions, replication slots, and standbys. The oldest
-- is first. There is one row for each (doctor.vacuumBlocker).
select 'pid' as kind, pid::text as name, coalesce(usename::text, '?') as role_or_state,
       greatest(age(backend_xid), age(backend_xmin)) as later_transactions,
       extract(epoch from clock_timestamp() - xact_start)::float8 as age_seconds,
       coalesce(state, '?') || ': ' || left(regexp_replace(coalesce(query, '?'), '\s+', ' ', 'g'), 120) as activity
from pg_stat_activity
where datname = current_database() and pid <> pg_backend_pid() and (backend_xid is not null or backend_xmin is not null)
  and backend_type = 'client backend'
union all
select 'replication slot', slot_name::text, case when active then 'active' else 'unused' end,
       greatest(age(xmin), age(catalog_xmin)), null, coalesce(plugin::text, slot_type)
from pg_replication_slots
where xmin is not null or catalog_xmin is not null
union all
select 'standby', coalesce(application_name, pid::text), coalesce(usename::text, '?'), age(backend_xmin), null,
       'hot_standby_feedback'
from pg_stat_replication
where backend_xmin is not null
union all
select 'prepared transaction', gid, owner::text, age(transaction), extract(epoch from clock_timestamp() - prepared)::float8,
       'waits for COMMIT PREPARED or ROLLBACK PREPARED'
from pg_prepared_xacts
where database = current_database()
order by age_seconds desc nulls last, later_transactions desc
