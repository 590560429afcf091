-- Marks events as PUBLISHED. It takes half the time of mark.sql, which can write all outcomes.
-- All parameters are arrays with one element for each event:
--   @event_ids
--   @claim_ids      the claims that the events belong to
--   @since_claims   seconds since each event was claimed
--   @wakes          why the relay polled the table when it found each event: notify, scan and so on
update only {{.schema}}.events e
set status = 'PUBLISHED', waits_for = 'nothing', waits_on = null, published_at = now(), finished_at = now(),
    claim_expires_at = null, claimed_by = null, redeliver_to_queue = null, claimed_at = now() - pg_catalog.make_interval(secs => o.since_claim), wake = o.wake
from unnest(@event_ids::uuid[], @claim_ids::uuid[], @since_claims::float8[], @wakes::text[]) as o (id, claim_id, since_claim, wake)
where {{template "has_id.sql" "o.id"}} and e.claim_id = o.claim_id and e.status in ('PUBLISHING', 'PUBLISHED')
