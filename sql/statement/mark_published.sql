-- Marks events as PUBLISHED, in half the time of mark.sql. The arrays have an element for each scanner.Mark.
update only {{.schema}}.events e
set status = 'PUBLISHED', waits_for = 'nothing', waits_on = null, holds_key = false, wake = m.wake, redeliver_to_queue = null,
    published_at = now() - make_interval(secs => m.age), finished_at = now(), claim_expires_at = null, term = null
from unnest(@ids::uuid[], @claim_ids::uuid[], @wakes::text[], @ages::float8[]) as m (id, claim_id, wake, age)
where {{template "has_id.sql" "m.id"}} and {{template "has_claim.sql"}}
