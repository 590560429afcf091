-- Marks events: writes the outcomes of publishing to the table. The events may be from several claims. An event does not change if it no
-- longer belongs to the given claim, because it was taken over. Marking an event as PUBLISHED twice is harmless.
-- All parameters except the name of the relay are arrays with one element for each event:
--   @event_ids
--   @claim_ids       the claims that the events belong to
--   @statuses        the new status: PUBLISHED, FAILED, PENDING or DEAD
--   @delays          seconds until an event that is FAILED or PENDING is due again
--   @destinations    the destination that a PENDING event waits for, or empty
--   @uncounted       1: the attempt does not count, so it is subtracted from the attempts; 0: it counts
--   @errors          the new last_error; null: keep the old one
--   @outcomes        what happened, for the timeline, such as returned; null: no new entry
--   @codes           RabbitMQ's reply codes for the timeline, or null
--   @relay           the name of this relay, for the timeline
--   @since_claims    seconds since each event was claimed
--   @wakes           why the relay polled the table when it found each event: notify, scan and so on
-- Returns the ids of the marked events.
update only {{.schema}}.events e
set status = o.status,
    waits_for = case when o.status = 'PUBLISHED' then 'nothing' when o.status = 'DEAD' then 'operator'
                     when o.destination <> '' then 'destination' when e.bulk then 'capacity' when o.delay > 0 then 'time' else 'claim' end,
    waits_on = nullif(o.destination, ''),
    published_at = case when o.status = 'PUBLISHED' then now() end,
    finished_at = case when o.status = 'PUBLISHED' then now() end,
    available_at = case when o.status in ('PUBLISHED', 'DEAD') then e.available_at
                        else clock_timestamp() + pg_catalog.make_interval(secs => o.delay) end,
    nacked = e.nacked or o.outcome is not distinct from 'nacked',
    attempts = e.attempts - o.uncounted,
    claim_id = case when o.status = 'PUBLISHED' then e.claim_id end,
    claim_expires_at = null, claimed_by = null,
    redeliver_to_queue = case when o.status <> 'PUBLISHED' then e.redeliver_to_queue end,
    claimed_at = now() - pg_catalog.make_interval(secs => o.since_claim), wake = o.wake,
    last_error = coalesce(o.error, e.last_error),
    timeline = case when o.outcome is null then e.timeline
                    else {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
                      'at', clock_timestamp(), 'attempt', e.attempts, 'claim_id', e.claim_id, 'relay', @relay::text,
                      'outcome', o.outcome, 'code', o.code, 'text', left(o.error, 500),
                      'until', case o.status when 'FAILED' then clock_timestamp() + pg_catalog.make_interval(secs => o.delay) end)) end
from unnest(@event_ids::uuid[], @claim_ids::uuid[], @statuses::text[], @delays::float8[], @uncounted::int[], @errors::text[], @outcomes::text[],
            @codes::int[], @since_claims::float8[], @wakes::text[], @destinations::text[])
     as o (id, claim_id, status, delay, uncounted, error, outcome, code, since_claim, wake, destination)
where {{template "has_id.sql" "o.id"}} and e.claim_id = o.claim_id
  and (e.status = 'PUBLISHING' or e.status = 'PUBLISHED' and o.status = 'PUBLISHED')
  -- The transaction needs its id before it reads the clock (docs/design.md, "The frontier").
  and pg_current_xact_id() is not null
returning e.id
