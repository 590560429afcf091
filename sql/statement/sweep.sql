-- Describes the next ordering keys that have held events, in the order of the keys.
--   @after         only keys after this one
--   @max_events    the number of held events whose keys are returned
--   @max_counted   the last key may have more held events; they are counted up to this number
-- Returns one row for each key:
--   ordering_key
--   events           the number of its held events
--   oldest           when the oldest of them could first have been sent
--   next_waits_for   what the next event of the key waits for; if that is "key", nobody has released it
with held as materialized (
  select waits_on as ordering_key, count(*) as events, min(since) filter (where isfinite(since)) as oldest
  from (select waits_on, coalesce(due_at, created_at) as since from only {{.schema}}.events
        where waits_for = 'key' and published_at is null and waits_on > @after::text
        order by waits_on, sequence limit @max_events) first_events
  group by waits_on
)
select ordering_key,
       case when ordering_key < (select max(ordering_key) from held) then events else (
         select count(*) from (select from only {{.schema}}.events
                               where waits_for = 'key' and published_at is null and waits_on = held.ordering_key limit @max_counted) counted)
       end as events,
       coalesce(oldest, now()) as oldest,
       coalesce((select waits_for from {{.schema}}.next_of_key(ordering_key, now(), at_most => 1)), 'nothing') as next_waits_for
from held
order by ordering_key
