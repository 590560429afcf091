-- Makes events due now that wait for a destination. The relay runs this when the publisher asks for them.
-- The events stay in their lane, so that they delay no scheduled events. The destination moves from waits_on to waited_on, so
-- that the next call does not have to read past these events, and the claim can still tell the publisher what they waited for.
-- It chooses among the oldest events and those that are due next. Their times are random, so events for a queue that is still full do not
-- get all the retries, even if they are the oldest.
--   @destination   the value of waits_on in these events
--   @max_events    maximum number of events
update only {{.schema}}.events
set waits_on = null, waited_on = waits_on, available_at = clock_timestamp()
where ctid = any (array(
  select ctid from only {{.schema}}.events
  where ctid = any (array(
    select ctid from only {{.schema}}.events
    where waits_for = 'destination' and waits_on = @destination::text and published_at is null and status = 'PENDING'
    order by sequence
    limit @max_events::bigint + 500) || array(
    select ctid from only {{.schema}}.events
    where waits_for = 'destination' and available_at > now()
    order by available_at
    limit 500))
    and waits_on is not distinct from @destination::text and status = 'PENDING' -- checked again after the lock; matches no index
  order by available_at
  limit @max_events
  for update skip locked))
