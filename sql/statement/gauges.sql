-- Returns one row of metrics (scanner.Gauges). For the parameters, see fragment/counts.sql.
select events, oldest_pending_age_seconds, oldest_bulk_age_seconds, keys_held_by_dead,
       (select date_part('epoch', clock_timestamp() - min(paused_at)) from {{.schema}}.pauses) as oldest_pause_age_seconds,
       (select date_part('epoch', clock_timestamp() - min(xact_start)) from pg_stat_activity
        where datname = current_database() and backend_type = 'client backend' and (backend_xid is not null or backend_xmin is not null)
       ) as oldest_transaction_age_seconds
from ({{template "counts.sql" .}}) counts
