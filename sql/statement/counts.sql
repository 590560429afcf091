-- Counts events by status.
--   @max_counted   maximum number of events to count in each part, that is, for each value of waits_for. If a part has more,
--                  the rest of its index is estimated from PostgreSQL's statistics, and added to the part's most frequent status.
-- Returns one row for each status:
--   status
--   events         the number of events
--   oldest_age     seconds since the oldest event could first be sent, or if it is FAILED, since its retry is due; null if there is none.
--                  Events that wait for a resume or for capacity are left out, and so are those that are held behind them.
--   paused, bulk   the numbers of events that wait for a resume, and of due ones that wait for capacity
--   is_estimated   whether the number of PUBLISHED events is an estimate, because the table is large; false for other statuses
with counted as materialized (
  select index_name, waits_for, status, count(*) as n, sum(count(*)) over (partition by part) >= @max_counted::bigint as has_more,
         count(*) filter (where since <= statement_timestamp() and status <> 'PUBLISHING') as due,
         min(since) filter (where since <= statement_timestamp() and waits_for not in ('key', 'resume', 'capacity')) as oldest
  from (
    (select {{.new_literal}} as index_name, 'new' as part, waits_for, status, created_at, available_at, due_at, event_type
     from only {{.schema}}.events where waits_for = 'relay' order by sequence limit @max_counted)
    union all
    select {{.due_literal}}, part, e.*
    from unnest(array['claim', 'time', 'schedule', 'destination', 'capacity']) as part
    cross join lateral (
      select waits_for, status, created_at, available_at, due_at, event_type from only {{.schema}}.events
      where waits_for = part and waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity')
      order by available_at limit @max_counted) e
    union all
    select {{.parked_literal}}, part, e.*
    from unnest(array['key', 'resume', 'operator', 'nothing']) as part
    cross join lateral (
      select waits_for, status, created_at, available_at, due_at, event_type from only {{.schema}}.events
      where waits_for = part and waits_for in ('key', 'resume', 'operator', 'nothing') and published_at is null
      order by waits_on, sequence limit @max_counted) e
  ) unpublished
  cross join lateral (select case when {{template "is_paused.sql" .}} then null
                                  when status in ('PENDING', 'PUBLISHING') then coalesce(due_at, created_at)
                                  when status = 'FAILED' then available_at end as since) waiting
  group by index_name, part, waits_for, status
), uncounted as materialized (
  select largest.status, greatest(c.reltuples::bigint - (
           select sum(n) from counted
           where index_name = largest.index_name or largest.index_name = {{.parked_literal}} and waits_for = 'destination'), 0) as n
  from (select distinct on (index_name) index_name, status from counted where has_more order by index_name, n desc) largest
  join pg_class c on c.oid = to_regclass(largest.index_name)
), oldest_held as materialized (
  -- Only the thousand keys that have waited longest are checked, because each costs a search.
  select status, oldest
  from (select waits_on, status, min(coalesce(due_at, created_at)) as oldest
        from (select waits_on, status, due_at, created_at from only {{.schema}}.events
              where waits_for = 'key' and published_at is null order by waits_on, sequence limit @max_counted) held
        group by waits_on, status order by oldest limit 1000) keys
  where oldest <= statement_timestamp()
    and coalesce((select waits_for from {{.schema}}.next_of_key(waits_on, statement_timestamp()) limit 1), '') not in ('resume', 'capacity')
  order by oldest limit 1
), by_status as materialized (
  select status, sum(n)::bigint as n, min(oldest) as oldest
  from (select status, n, oldest from counted union all select status, n, null from uncounted
        union all select status, 0, oldest from oldest_held) unpublished
  group by status
)
select status::text, n as events, extract(epoch from clock_timestamp() - oldest)::float8 as oldest_age, false as is_estimated,
       (select coalesce(sum(n), 0)::bigint from counted where status = by_status.status and waits_for = 'resume') as paused,
       (select coalesce(sum(due), 0)::bigint from counted where status = by_status.status and waits_for = 'capacity') as bulk
from by_status
{{- if not .skip_published}}
union all
select 'PUBLISHED',
       case when small then (select count(*) from only {{.schema}}.events where published_at is not null)
            else greatest(coalesce(nullif(s.n_live_tup, 0), c.reltuples::bigint) - (select coalesce(sum(n), 0) from by_status), 0)::bigint end,
       null, not small, 0, 0
from pg_class c
join pg_stat_user_tables s on s.relid = c.oid
cross join lateral (select pg_relation_size(c.oid) < 64 * 1024 * 1024 as small) size
where c.oid = {{.table_literal}}::regclass
{{- end}}
