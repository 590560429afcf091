-- Ends claims that no relay works on, and makes their events due at once (docs/design.md, "Takeover"). If an outage explains the claim, the
-- event becomes PENDING, and the attempt does not count. Otherwise it becomes FAILED. It becomes DEAD instead if this was its last attempt,
-- and if it was taken over before. Such an event was published alone the last time, so no other event can have killed the relay.
--   @event_ids             the events
--   @claim_ids, @expires   for each event: its claim and the end of its lease; if either has changed, the event is left alone
--   @are_lost              for each event: whether this relay has claimed it, and the claim's answer or the mark was lost
--   @reconnected_at        when this relay last came back after it had lost all its sessions; null if never
--   @since_read_only       time since this relay last found the database read-only; null if never
--   @max_attempts          attempts after which an event is DEAD
-- Returns the id, event_type, aggregate_id, attempts and new status of each event.
with last_outage as (
  -- PostgreSQL resets its statistics when it recovers from a crash. A time may be in the future if the clock was set back.
  select max(ended_at) as ended_at
  from unnest(array[@reconnected_at::timestamptz, now() - @since_read_only::interval,
                    pg_postmaster_start_time(), pg_stat_get_bgwriter_stat_reset_time()]) ended_at
  where ended_at <= now()
), abandoned as materialized (
  select e.ctid as tid,
         case when o.is_lost or e.claimed_at < (select ended_at from last_outage) then 'PENDING'
              when attempts >= @max_attempts and lease_expiries > 0 then 'DEAD'
              else 'FAILED' end as new_status
  from unnest(@event_ids::uuid[], @claim_ids::uuid[], @expires::timestamptz[], @are_lost::bool[]) as o (id, claim_id, expires, is_lost)
  join only {{.schema}}.events e on {{template "has_id.sql" "o.id"}} and e.status = 'PUBLISHING'
    and (e.claim_id, e.claim_expires_at) is not distinct from (o.claim_id, o.expires)
  for update of e skip locked
), explained as (
  select *, new_status <> 'PENDING' as counts,
         case new_status when 'PENDING' then 'the outcome was lost in an outage of the database'
                         else 'the relay that had claimed this event died or was stopped' end as cause
  from abandoned
)
update only {{.schema}}.events e
set status = new_status, waits_for = case new_status when 'DEAD' then 'operator' else 'claim' end, waits_on = null, available_at = clock_timestamp(),
    attempts = greatest(attempts - (not counts)::int, 0), lease_expiries = lease_expiries + counts::int,
    claim_id = null, claim_expires_at = null, claimed_by = null,
    timeline = {{.schema}}.extend_timeline(timeline, jsonb_build_object(
      'at', clock_timestamp(), 'attempt', attempts, 'claim_id', claim_id,
      'outcome', case when counts then 'lease_expired' else 'unknown' end, 'text', cause)),
    last_error = case when counts then 'lease expired without an outcome: ' || cause || ' (claim ' || coalesce(claim_id::text, 'unknown') || ')'
                      else cause end
from explained
where e.ctid = explained.tid
returning e.id, e.event_type, e.aggregate_id, e.attempts, e.status
