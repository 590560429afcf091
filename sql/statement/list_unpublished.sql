-- Returns a page of the list of events that are not PUBLISHED, in the order of their sequence numbers. It reads only those parts of the
-- indexes that can contain one of @statuses. For new, DEAD and DISCARDED events it stops when the page is full; the others have to be
-- sorted. The statement must not be prepared, because the plan depends on @newest_first.
--   @newest_first     whether the newest event comes first
--   @after_sequence   the last sequence number of the previous page; null for the first page
--   @max_events       the size of the page
--   @statuses, @event_type, @aggregate_type, @aggregate_id, @ordering_key, @outcome, @error, @since, @until   see fragment/filter.sql
select {{template "summary_columns.sql" .}}
from (
  (select * from only {{.schema}}.events e
   where e.waits_for = 'relay' and @statuses::text[] && '{PENDING,PUBLISHING}'
     and {{template "page_by_sequence.sql" .}}
   order by case when @newest_first then e.sequence end desc, e.sequence
   limit @max_events)
  union all
  (select * from only {{.schema}}.events e
   where e.waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity') and @statuses::text[] && '{PENDING,PUBLISHING,FAILED}'
     and {{template "page_by_sequence.sql" .}}
   order by case when @newest_first then e.sequence end desc, e.sequence
   limit @max_events)
  union all
  (select * from only {{.schema}}.events e
   where e.waits_for in ('key', 'resume') and e.published_at is null and @statuses::text[] && '{PENDING,FAILED}'
     and {{template "page_by_sequence.sql" .}}
   order by case when @newest_first then e.sequence end desc, e.sequence
   limit @max_events)
  union all
  (select * from only {{.schema}}.events e
   where e.waits_for = 'operator' and e.waits_on is null and e.published_at is null and @statuses::text[] && '{DEAD}'
     and {{template "page_by_sequence.sql" .}}
   order by case when @newest_first then e.waits_on end desc, e.waits_on, case when @newest_first then e.sequence end desc, e.sequence
   limit @max_events)
  union all
  (select * from only {{.schema}}.events e
   where e.waits_for = 'nothing' and e.waits_on is null and e.published_at is null and @statuses::text[] && '{DISCARDED}'
     and {{template "page_by_sequence.sql" .}}
   order by case when @newest_first then e.waits_on end desc, e.waits_on, case when @newest_first then e.sequence end desc, e.sequence
   limit @max_events)
) e
order by case when @newest_first then e.sequence end desc, e.sequence
limit @max_events
