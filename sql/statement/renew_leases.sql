-- Extends the leases of events that a relay is still working on. It skips events that another statement has locked. That statement is about
-- to mark them or to take them over, and waiting for its locks could cause a deadlock.
--   @event_ids   the events
--   @claim_ids   for each event: the claim that it belongs to
--   @lease       time until the claims expire
--   @claimed_by  the number of the relay, negative if it holds no presence lock
with renewed as materialized (
  select e.ctid as tid
  from unnest(@event_ids::uuid[], @claim_ids::uuid[]) as h (id, claim_id)
  join only {{.schema}}.events e on {{template "has_id.sql" "h.id"}} and e.claim_id = h.claim_id and e.status = 'PUBLISHING'
  for update of e skip locked
)
update only {{.schema}}.events e
set claim_expires_at = clock_timestamp() + @lease::interval, claimed_by = @claimed_by::int
from renewed
where e.ctid = renewed.tid
