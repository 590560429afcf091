-- Finds the next pause for which events wait. If it has ended, returns the first of them, in the order of their sequence numbers.
--   @after_pause, @after_sequence   the search begins after this position
--   @max_events                    maximum number of events
-- Each row has the columns pause (the event type, or empty for the whole outbox), id and sequence. If the pause has not ended, there is one
-- row, with a null id and the highest possible sequence number.
with first as materialized (
  select waits_on as event_type, sequence from only {{.schema}}.events
  where waits_for = 'resume' and published_at is null and (waits_on, sequence) operator(pg_catalog.>) (@after_pause::text, @after_sequence::bigint)
  order by waits_on, sequence limit 1
)
select first.event_type as pause, e.id, coalesce(e.sequence, 9223372036854775807) as sequence
from first left join lateral (
  select id, sequence from only {{.schema}}.events
  where waits_for = 'resume' and published_at is null and waits_on = first.event_type and sequence >= first.sequence
    and not exists (select from {{.schema}}.pauses p where p.event_type = first.event_type)
  order by sequence limit @max_events) e on true
order by 3
