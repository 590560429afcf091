-- Returns ids in the order of the sequence numbers of their events, the highest first. Ids of events that do not exist come last.
--   @event_ids   the events
select given.id::text
from unnest(@event_ids::text[]::uuid[]) as given (id)
left join only {{.schema}}.events e on {{template "has_id.sql" "given.id"}}
order by e.sequence desc nulls last
