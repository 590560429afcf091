-- Returns one row of metrics. Monitoring reads it often, so the statement uses only indexes and statistics.
--   @max_counted   maximum number of events to count in each part of an index. If there are more, the rest is estimated.
--   @oldest, @lanes, @due_froms, @due_sequences   where to begin in the indexes events_new and events_due
--   @held, @held_since   the number of held events, and when the oldest could first have been sent, or null (sweep.sql)
-- The row has these columns:
--   events                   the number of events of each status except PUBLISHED, as a JSON object; paused ones count as PENDING
--   published                the number of PUBLISHED events, estimated from PostgreSQL's statistics
--   oldest_pending_age       seconds since the oldest waiting event could first be sent; for a FAILED one, since its retry is due
--                            (without events that wait for a resume or for capacity)
--   oldest_bulk_age          seconds for which the first event that waits for capacity has been due
--   oldest_pause_age         seconds since the oldest pause began
--   oldest_transaction_age   the age in seconds of the oldest transaction that this role may see
with counted as materialized (
  select index_name, status, count(*) as n, min(since) filter (where since <= now() and isfinite(since)) as oldest
  from (
    (select {{.new_literal}} as index_name, status::text, case when not {{template "is_paused.sql" .}} then coalesce(due_at, created_at) end as since
     from only {{.schema}}.events
     where waits_for = 'relay' and sequence >= @oldest order by sequence limit @max_counted)
    union all
    (select {{.due_literal}}, due.* from {{template "lanes.sql"}} cross join lateral (
       select status, case when lane = 'capacity' or {{template "is_paused.sql" .}} then null
                           when status = 'FAILED' then available_at else coalesce(due_at, created_at) end
       from only {{.schema}}.events
       where {{template "in_lane.sql" "l."}} order by available_at, sequence limit @max_counted) due)
    union all
    (select {{.parked_literal}}, 'PENDING', null from only {{.schema}}.events where waits_for = 'resume' and published_at is null limit @max_counted)
    union all
    (select {{.parked_literal}}, 'DEAD', null from only {{.schema}}.events where waits_for = 'operator' and published_at is null limit @max_counted)
    union all
    (select {{.parked_literal}}, 'DISCARDED', null from only {{.schema}}.events where waits_for = 'nothing' and published_at is null limit @max_counted)
  ) unpublished
  group by index_name, status
  union all
  select {{.parked_literal}}, 'PENDING', @held::bigint, @held_since::timestamptz where @held > 0
), by_status as materialized (
  select status, sum(n)::bigint as n
  from (select status, n from counted
        union all
        -- Events that were not counted are assumed to have the most frequent status of their index.
        select (array_agg(status order by n desc))[1],
               greatest((select reltuples from pg_class where oid = to_regclass(index_name))::bigint - sum(n), 0)
        from counted group by index_name having sum(n) >= @max_counted) parts
  group by status
)
select (select coalesce(json_object_agg(status, n), '{}') from by_status) as events,
       (select greatest(coalesce(nullif(pg_stat_get_live_tuples(oid), 0), reltuples::bigint) - (select coalesce(sum(n), 0) from by_status), 0)::bigint
        from pg_class where oid = {{.table_literal}}::regclass) as published,
       (select date_part('epoch', clock_timestamp() - min(oldest)) from counted) as oldest_pending_age,
       (select date_part('epoch', clock_timestamp() - available_at) from {{template "lanes.sql"}} cross join lateral (
          select available_at from only {{.schema}}.events
          where {{template "in_lane.sql" "l."}} and available_at <= now() order by available_at, sequence limit 1) first
        where lane = 'capacity' and isfinite(available_at)) as oldest_bulk_age,
       (select date_part('epoch', clock_timestamp() - min(paused_at)) from {{.schema}}.pauses) as oldest_pause_age,
       (select date_part('epoch', clock_timestamp() - min(xact_start))
        from pg_stat_activity
        where datname = current_database() and backend_type = 'client backend' and (backend_xid is not null or backend_xmin is not null)
       ) as oldest_transaction_age
