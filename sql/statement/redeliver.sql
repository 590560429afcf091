-- Makes relays send events again.
--   @event_ids   the events
--   @reason      why, for the audit table and the timeline
--   @rate        how many events to send a second; null: send all at once
--   @os_user     the user on the client's machine, or null
--   @queue       the only queue that gets the events; null: all queues that are bound for them
--   @bulk        whether the events give way to live ones even if they are few
--   @statuses    redeliver only events that still have one of these statuses; null: redeliver events with any status
-- Returns one row for each event (admin.ChangeResult).
select event_id as id, done as changed, coalesce(remark, '') as error
from {{.schema}}.redeliver(
  array(select a.id from unnest(@event_ids::text[]::uuid[]) with ordinality as a (id, position)
        where @statuses::text[] is null or exists (select from only {{.schema}}.events e where e.id = a.id and e.status = any (@statuses))
        order by a.position),
  @reason::text, @rate::float8, @os_user::text, @queue::text, @bulk::boolean)
