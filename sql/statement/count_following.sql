-- Counts the held events that the relay publishes after some events are redelivered or discarded: those before the next DEAD event of their key.
--   @event_ids     the events to redeliver or discard
--   @max_counted   maximum number of events to count
select count(*) from (
  select from (select distinct ordering_key from only {{.schema}}.events
               where id = any (@event_ids::text[]::uuid[]) and holds_key and status in ('FAILED', 'DEAD')) given
  cross join lateral (
    select waits_for, bool_or(status = 'DEAD') over (order by sequence) as is_behind_dead from only {{.schema}}.events
    where holds_key and ordering_key = given.ordering_key and id not in (select unnest(@event_ids::text[]::uuid[]))
    order by sequence limit @max_counted) other
  where waits_for = 'key' and not is_behind_dead
  limit @max_counted) following
