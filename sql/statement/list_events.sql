-- Returns a page of the list of all events, in the order of their ids, using the primary key.
--   @newest_first   whether the newest event comes first
--   @after_id       the last id of the previous page; null for the first page
--   @max_events     the size of the page
--   @statuses, @event_type, @aggregate_type, @aggregate_id, @ordering_key, @outcome, @error, @since, @until   see fragment/filter.sql
--   @lowest_id, @highest_id   the range of ids that can match the filter
select {{template "summary_columns.sql" .}}
from (
  (select * from only {{.schema}}.events e
   where @newest_first::boolean and (@after_id::uuid is null or e.id < @after_id) and e.id between @lowest_id::uuid and @highest_id::uuid
    and {{template "filter.sql" .}}
   order by e.id desc limit @max_events)
  union all
  (select * from only {{.schema}}.events e
   where not @newest_first::boolean and (@after_id::uuid is null or e.id > @after_id) and e.id between @lowest_id::uuid and @highest_id::uuid
    and {{template "filter.sql" .}}
   order by e.id limit @max_events)
) e
order by case when @newest_first then e.id end desc, e.id
