-- Returns ids with those of FAILED and DEAD events last. Each part is in the order of the sequence numbers, the lowest first.
--   @event_ids   the events
select given.id::text
from unnest(@event_ids::text[]::uuid[]) as given (id)
left join only {{.schema}}.events e on {{template "has_id.sql" "given.id"}}
order by e.status in ('FAILED', 'DEAD') nulls first, e.sequence
