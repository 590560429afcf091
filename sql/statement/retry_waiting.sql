-- Makes events due now that wait for a destination. The relay runs this when the publisher asks for them.
-- The events stay in their lane, so that they delay no scheduled events. The claim returns the first word of waits_on, because the
-- publisher has to know what an event waited for. The second word keeps this statement from finding the event again.
--   @destination   the value of waits_on in these events
--   @max_events    maximum number of events
update only {{.schema}}.events
set waits_on = waits_on || ' (due)', available_at = clock_timestamp()
where ctid = any (array(
  select ctid from only {{.schema}}.events
  where waits_for = 'destination' and waits_on = @destination::text and published_at is null and status = 'PENDING'
  order by sequence
  limit @max_events
  for update skip locked))
