-- Lets events whose pause has ended wait for capacity. If another pause applies to one, the claim that meets it finds that out.
--   @event_ids   the events
update only {{.schema}}.events
set waits_for = 'capacity', waits_on = null, available_at = (select clock_timestamp())
where ctid = any (array(select ctid from only {{.schema}}.events where id = any (@event_ids::uuid[]) and waits_for = 'resume' for update skip locked))
