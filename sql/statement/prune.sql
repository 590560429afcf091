-- Deletes events that find_prunable.sql has returned, except those that were redelivered since, or that another session has locked.
--   @event_ids   the events
--   @retention   how long events are kept
delete from only {{.schema}}.events
where ctid = any (array(
  select ctid from only {{.schema}}.events
  -- With "is true" PostgreSQL can't use the index events_finished instead of the primary key.
  where id = any (@event_ids::uuid[]) and (finished_at < now() - @retention::interval) is true and status in ('PUBLISHED', 'DISCARDED')
  for update skip locked))
