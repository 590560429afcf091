-- Marks events as PUBLISHED before delete_published.sql deletes them, but only if the table has a trigger on DELETE. Such a trigger may
-- archive PUBLISHED events with their time (docs/commands.md). The parameters are those of mark_published.sql:
--   @event_ids, @claim_ids, @since_claims, @wakes
update only {{.schema}}.events e
set status = 'PUBLISHED', waits_for = 'nothing', waits_on = null, published_at = now(), finished_at = now(),
    claim_expires_at = null, claimed_by = null, redeliver_to_queue = null, claimed_at = now() - pg_catalog.make_interval(secs => o.since_claim), wake = o.wake
from unnest(@event_ids::uuid[], @claim_ids::uuid[], @since_claims::float8[], @wakes::text[]) as o (id, claim_id, since_claim, wake)
where exists (select from pg_trigger
              where tgrelid = {{.table_literal}}::regclass and tgtype & 8 > 0 and tgenabled <> 'D' and not tgisinternal)
  and {{template "has_id.sql" "o.id"}} and e.claim_id = o.claim_id and e.status = 'PUBLISHING'
