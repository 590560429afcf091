-- Counts the events that the commands redeliver and discard would change, in groups of the same type and status.
--   @unpublished_only   true: search only the indexes of unpublished events, because no PUBLISHED event can match the filter
--   @event_ids          the events to count; null: all that match the filter
--   @max_groups         maximum number of groups
--   @statuses, @event_type, @aggregate_type, @aggregate_id, @ordering_key, @outcome, @error, @since, @until   see fragment/filter.sql
--   @lowest_id, @highest_id   the range of ids that can match the filter
-- Returns one row for each group (admin.PreviewGroup). The columns total_* are about all events, also if there are more groups.
select e.event_type as type, e.status, count(*) as count, min(e.created_at) as oldest, max(e.created_at) as newest,
       (sum(count(*)) over ())::int8 as total_count,
       min(min(e.created_at)) over () as total_oldest, max(max(e.created_at)) over () as total_newest
from (
  (select * from only {{.schema}}.events e
   where not @unpublished_only::boolean and @event_ids::text[] is null and e.id between @lowest_id::uuid and @highest_id::uuid
     and {{template "filter.sql" .}})
  union all
  (select * from only {{.schema}}.events e where e.id = any (@event_ids::text[]::uuid[]))
  union all
  select * from (
    select * from only {{.schema}}.events e
    where e.waits_for = 'relay' and @statuses::text[] && '{PENDING,PUBLISHING}'
    union all
    select * from only {{.schema}}.events e
    where e.waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity') and @statuses::text[] && '{PENDING,PUBLISHING,FAILED}'
    union all
    select * from only {{.schema}}.events e
    where e.waits_for in ('key', 'resume') and e.published_at is null and @statuses::text[] && '{PENDING,FAILED}'
    union all
    select * from only {{.schema}}.events e
    where e.waits_for = 'operator' and e.waits_on is null and e.published_at is null and @statuses::text[] && '{DEAD}'
    union all
    select * from only {{.schema}}.events e
    where e.waits_for = 'nothing' and e.waits_on is null and e.published_at is null and @statuses::text[] && '{DISCARDED}'
  ) e where @unpublished_only::boolean and {{template "filter.sql" .}}
) e
group by 1, 2
order by 3 desc, 1, 2
limit @max_groups
