-- Describes how one event and the others with the same ordering key wait for each other.
--   @event_id      the event
--   @max_counted   maximum number of waiting events to count
-- Returns one row:
--   earlier_id, earlier_status   if the event is held: the first unfinished event of its key, unless that is the event itself; or null
--   earlier_type                 the type of that event, or null
--   waiting_events               if the event is FAILED, DEAD or paused: the number of held events that wait for it
select earlier.id as earlier_id, earlier.status as earlier_status,
       (select e.event_type::text from only {{.schema}}.events e where {{template "has_id.sql" "earlier.id"}}) as earlier_type,
       case when (first.status in ('FAILED', 'DEAD') or first.waits_for = 'resume') and not first.skipped then {{template "count_waiting.sql" .}}
            else 0 end as waiting_events
from only {{.schema}}.events first
left join lateral (select * from {{.schema}}.next_of_key(first.ordering_key::text, statement_timestamp()) order by sequence limit 1) earlier
  on first.waits_for = 'key' and earlier.id <> first.id
where first.id = @event_id::uuid
