-- Takes over claimed events whose lease has expired, because their relay died or was stopped. They become FAILED and are due again at once.
-- An event becomes DEAD instead if this was its last attempt, and if its lease had already expired before. Such an event was published
-- alone the last time, so no other event can have killed the relay.
--   @event_ids      the events
--   @max_attempts   attempts after which an event is DEAD
-- Returns the id, event_type, aggregate_id, attempts and new status of each event.
with expired as materialized (
  select e.ctid as tid, attempts >= @max_attempts and lease_expiries > 0 as is_dead
  from unnest(@event_ids::uuid[]) as o (id)
  join only {{.schema}}.events e on {{template "has_id.sql" "o.id"}} and e.status = 'PUBLISHING' and coalesce(e.claim_expires_at, '-infinity') <= now()
  for update of e skip locked
)
update only {{.schema}}.events e
set status = case when is_dead then 'DEAD' else 'FAILED' end,
    waits_for = case when is_dead then 'operator' else 'claim' end, waits_on = null, available_at = clock_timestamp(),
    lease_expiries = lease_expiries + 1, claim_id = null, claim_expires_at = null,
    timeline = {{.schema}}.extend_timeline(timeline, jsonb_build_object(
      'at', clock_timestamp(), 'attempt', attempts, 'claim_id', claim_id, 'outcome', 'lease_expired',
      'text', 'the relay that had claimed this event died or was stopped')),
    last_error = 'lease expired without an outcome: the relay that had claimed this event died or was stopped (claim ' || coalesce(claim_id::text, 'unknown') || ')'
from expired
where e.ctid = expired.tid
returning e.id, e.event_type, e.aggregate_id, e.attempts, e.status
