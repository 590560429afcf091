-- Counts the ordering keys whose first event is stuck, and the events that are held behind these, for the log. Returns one row
-- (scanner.HeldKeys) that describes the key whose events have waited longest, or none if there is no such key.
--   @max_keys      maximum number of ordering keys to search
--   @max_counted   maximum number of events to count
with stuck as materialized (
  -- The first event is DEAD, rejected by a queue, FAILED, or postponed. Other keys only wait for their turn, or for the end of a pause.
  select id, sequence, ordering_key, status, left(last_error, 500) as last_error, held_since
  from ({{template "held_keys.sql" .}}) first
  where waits_for in ('operator', 'destination') or status = 'FAILED' or available_at > now() + interval '1 minute'
)
select (select count(*) from stuck) as keys,
       (select count(*) from (
          select from stuck cross join lateral (
            select from only {{.schema}}.events where waits_for = 'key' and published_at is null and waits_on = stuck.ordering_key
            order by sequence limit @max_counted::int) of_key
          limit @max_counted) counted) as events,
       e.ordering_key, {{template "count_waiting.sql" .}} as waiting,
       greatest(date_part('epoch', clock_timestamp()) - date_part('epoch', held_since), 0) as held_for_seconds,
       e.id as event_id, e.status, coalesce(e.last_error, '') as last_error
from (select * from stuck order by held_since, sequence limit 1) e
