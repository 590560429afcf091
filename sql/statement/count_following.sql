-- Counts the held events that wait only for the given events. Relays publish them after the given events are redelivered or discarded.
--   @event_ids     the events to redeliver or discard
--   @max_counted   maximum number of events to count
-- An event that also waits for another DEAD event is not counted.
with given as materialized (
  select e.id, e.ordering_key, e.sequence, e.status, e.skipped from only {{.schema}}.events e where e.id = any (@event_ids::text[]::uuid[])
), first_given as materialized (
  select ordering_key, min(sequence) as sequence
  from given
  where ordering_key <> '' and status in ('FAILED', 'DEAD') and not skipped
  group by ordering_key
)
select count(*)
from (select
      from first_given first
      cross join lateral (
        select coalesce(min(next.sequence), 9223372036854775807) as sequence
        from {{.schema}}.next_of_key(first.ordering_key::text, statement_timestamp()) next
        where next.waits_for = 'operator' and next.id not in (select given.id from given)) other_dead
      cross join lateral (
        select from only {{.schema}}.events later
        where later.waits_for = 'key' and later.published_at is null and later.waits_on = first.ordering_key
          and later.sequence > first.sequence and later.sequence < other_dead.sequence and later.id not in (select given.id from given)
        order by later.sequence
        limit @max_counted) held
      limit @max_counted) following
