-- Deletes events that were published. If the retention is 0, the relay runs this instead of mark_published.sql.
--   @event_ids   the events
--   @claim_ids   for each event: the claim that it belongs to
delete from only {{.schema}}.events e
using unnest(@event_ids::uuid[], @claim_ids::uuid[]) as o (id, claim_id)
where {{template "has_id.sql" "o.id"}} and e.claim_id = o.claim_id and e.status in ('PUBLISHING', 'PUBLISHED')
