-- Ends the pause of an event type or the whole outbox, and returns whether that has changed anything.
--   @event_type         null: the whole outbox
--   @reason, @os_user   for the audit table
select {{.schema}}.resume(@event_type::text, @reason::text, @os_user::text)
