-- Finds out whether consumers may handle events wrongly if the events are sent again: out of order, or twice because the inbox no longer
-- contains their ids.
--   @event_ids    the events
--   @max_later    maximum number of later events to compare them with
-- An event is out of order if a later event of the same aggregate is already PUBLISHED. It may be handled twice if it was sent before the
-- oldest inbox row of some consumer was written, since each has its own retention. Returns one row (admin.redeliveryRisks).
with recursive given as materialized (
  select e.id, e.sequence, e.aggregate_type, e.aggregate_id, coalesce(e.published_at, e.created_at) as handled_at,
         e.published_at is not null or e.last_error is not null as sent,
         case when e.status in ('FAILED', 'DEAD') then e.redeliver_to_queue end as queue
  from only {{.schema}}.events e
  where e.id = any (@event_ids::text[]::uuid[])
), later as materialized (
  select e.sequence, e.aggregate_type, e.aggregate_id, e.published_at
  from only {{.schema}}.events e
  where e.id > (select g.id from given g order by g.id limit 1)
  order by e.id
  limit @max_later
), overtaken as (
  select g.id
  from given g
  join (select aggregate_type, aggregate_id, max(sequence) as sequence
        from later where published_at is not null group by 1, 2) l
    on l.aggregate_type = g.aggregate_type and l.aggregate_id = g.aggregate_id and l.sequence > g.sequence
), oldest_rows as ( -- reads one index entry for each consumer
  (select i.consumer, i.processed_at from {{.schema}}.inbox i order by 1, 2 limit 1)
  union all
  select n.consumer, n.processed_at
  from oldest_rows o, lateral (select i.consumer, i.processed_at from {{.schema}}.inbox i where i.consumer > o.consumer order by 1, 2 limit 1) n
)
select (select count(*) from later) as later_events_read,
       (select count(*) from overtaken) as overtaken_count, (select min(id::text) from overtaken) as overtaken_id,
       count(*) filter (where sent and handled_at < oldest) as forgotten_count, min(id::text) filter (where sent and handled_at < oldest) as forgotten_id,
       {{template "shown_time.sql" "min(oldest)"}} as oldest_inbox_row_at,
       count(queue) as single_queue_count, min(queue) as example_queue
from (select max(processed_at) as oldest from oldest_rows) inbox left join given on true
