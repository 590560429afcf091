-- Discards events, so that they are never sent.
--   @event_ids   the events
--   @reason      why, for the audit table and the timeline
--   @os_user     the user on the client's machine, or null
--   @statuses    discard only events that still have one of these statuses; null: discard events with any status
-- Returns one row for each event (admin.ChangeResult).
select event_id as id, done as changed, coalesce(remark, '') as error
from {{.schema}}.discard(
  array(select a.id from unnest(@event_ids::text[]::uuid[]) with ordinality as a (id, position)
        where @statuses::text[] is null or exists (select from only {{.schema}}.events e where e.id = a.id and e.status = any (@statuses))
        order by a.position),
  @reason::text, @os_user::text)
