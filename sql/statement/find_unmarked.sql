-- Finds out why mark.sql or mark_published.sql did not change some events.
--   @event_ids   the events
--   @claim_ids   for each event: the claim that it belonged to
-- Returns one row for each event that was not changed: its id, and whether it still belongs to the claim. If it does, a trigger prevented
-- the update. If it does not, it was taken over.
select e.id, e.claim_id is not distinct from o.claim_id as belongs_to_claim
from unnest(@event_ids::uuid[], @claim_ids::uuid[]) as o (id, claim_id)
join only {{.schema}}.events e on {{template "has_id.sql" "o.id"}}
where e.claim_id is distinct from o.claim_id or e.status = 'PUBLISHING'
