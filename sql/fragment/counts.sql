{{- /* One row of numbers about the events, with the names of admin.Status and scanner.Gauges. That of PUBLISHED events is an estimate.
         @max_counted   see unpublished.sql. The rest of an index is estimated, and added to its most frequent status.
         @max_keys      see held_keys.sql */ -}}
with counted as materialized (
  select index_name, waits_for, status, count(*) as n, count(*) filter (where available_at = 'infinity') as never_due,
         case when status in ('DEAD', 'DISCARDED') then 'done'
              when {{template "is_paused.sql" .}} and status <> 'PUBLISHING' then 'paused'
              when waits_for in ('capacity', 'resume') then 'bulk' else 'live' end as kind,
         since <= statement_timestamp() as is_due, min(since) filter (where isfinite(since)) as oldest,
         min(available_at) filter (where isfinite(available_at)) as next_available
  from (select *, case when status = 'FAILED' or waits_for = 'capacity' then available_at else coalesce(due_at, created_at) end as since
        from ({{template "unpublished.sql" .}}) e) e
  group by index_name, waits_for, status, kind, is_due
), by_status as materialized (
  select status::text, sum(n)::bigint as n
  from (select status, n from counted
        union all
        select (array_agg(status order by n desc))[1], greatest((select reltuples from pg_class where oid = to_regclass(index_name))::bigint - sum(n), 0)
        from counted group by index_name having sum(n) >= @max_counted) parts
  group by status
), held_keys as materialized ( -- a held event is late unless the event that it waits for is paused or bulk
  select status, case when waits_for not in ('capacity', 'resume') and not {{template "is_paused.sql" .}} then held_since end as late_since
  from ({{template "held_keys.sql" .}}) first
)
select (select coalesce(jsonb_object_agg(status, n), '{}') || jsonb_build_object('PUBLISHED', greatest(
          (select coalesce(nullif(pg_stat_get_live_tuples(oid), 0), reltuples::bigint) from pg_class where oid = {{.table_literal}}::regclass)
          - coalesce(sum(n), 0), 0)) from by_status) as events,
       (select count(*) from held_keys where status = 'DEAD') as keys_held_by_dead,
       (select count(*) from held_keys where status = 'FAILED') as keys_held_by_failed,
       date_part('epoch', clock_timestamp() - least(min(oldest) filter (where kind = 'live' and is_due and waits_for <> 'key'),
         (select min(late_since) from held_keys where isfinite(late_since) and late_since <= statement_timestamp()))) as oldest_pending_age_seconds,
       date_part('epoch', clock_timestamp() - min(oldest) filter (where kind = 'bulk' and is_due and waits_for = 'capacity')) as oldest_bulk_age_seconds,
       date_part('epoch', min(next_available) filter (where index_name = {{.due_literal}} and status <> 'PUBLISHING' and (kind = 'live' or not is_due))
                          - clock_timestamp()) as next_due_seconds,
       coalesce(sum(n) filter (where kind = 'paused' and is_due), 0)::bigint as paused_events,
       coalesce(sum(n) filter (where kind = 'bulk' and is_due and status <> 'PUBLISHING'), 0)::bigint as bulk_events,
       coalesce(sum(n) filter (where kind = 'live' and waits_for = 'destination'), 0)::bigint as rejected_events,
       coalesce(sum(n) filter (where waits_for = 'key' and status = 'PENDING'), 0)::bigint as held_events,
       coalesce(sum(never_due) filter (where status = 'PENDING'), 0)::bigint as never_due
from counted
