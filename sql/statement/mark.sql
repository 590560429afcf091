-- Marks events: ends their claims, and writes what the relay has decided. The arrays have an element for each scanner.Mark.
--   @term    of the relay; once it is over, events can only be marked as PUBLISHED
--   @relay   the name of the relay, for the timeline
-- Returns the events that were not marked (scanner.unmarkedRow), except those that the same mark has changed before. The relay repeats a mark if
-- its answer was lost.
with marks as materialized (
  select * from unnest(@ids::uuid[], @claim_ids::uuid[], @wakes::text[], @ages::float8[], @statuses::text[], @waits_for::text[], @waits_on::text[],
                       @holds_key::boolean[], @delays::float8[], @outcomes::text[], @codes::int[], @errors::text[])
           as m (id, claim_id, wake, age, status, waits_for, waits_on, holds_key, delay, outcome, code, error)
), locked as materialized (
  select m.*, e.ctid as tid from marks m join only {{.schema}}.events e on {{template "has_id.sql" "m.id"}}
  where {{template "has_claim.sql"}} and (m.status = 'PUBLISHED' or {{template "lock_term.sql" .}})
  for no key update of e skip locked
), marked as (
  update only {{.schema}}.events e
  set status = m.status, waits_for = m.waits_for, waits_on = nullif(m.waits_on, ''), holds_key = m.holds_key, wake = m.wake,
      attempts = e.attempts - (m.status = 'PENDING')::int, takeovers = case when m.status in ('DEAD', 'PUBLISHED') then e.takeovers else 0 end,
      claim_id = case when m.status = 'PUBLISHED' then e.claim_id end, claim_expires_at = null, term = null,
      -- cancel reads from a null that the event was never sent. An event with a timeline has had an attempt before this claim.
      claimed_at = case when m.waits_for <> 'schedule' or e.timeline is not null then e.claimed_at end,
      published_at = case when m.status = 'PUBLISHED' then now() - make_interval(secs => m.age) end,
      finished_at = case when m.status = 'PUBLISHED' then now() end,
      redeliver_to_queue = case when m.status <> 'PUBLISHED' then e.redeliver_to_queue end,
      available_at = case when m.waits_for in ('time', 'capacity') then clock_timestamp() + make_interval(secs => m.delay)
                          when m.waits_for = 'schedule' then greatest(e.available_at, clock_timestamp()) else e.available_at end,
      due_at = case when m.waits_for = 'schedule' then e.available_at else e.due_at end,
      held_at = coalesce(e.held_at, case when m.waits_for = 'key' then now() end),
      last_error = coalesce(nullif(m.error, ''), e.last_error),
      timeline = case when m.outcome = '' then e.timeline else {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
        'at', clock_timestamp(), 'attempt', e.attempts, 'claim_id', e.claim_id, 'relay', @relay::text,
        'outcome', m.outcome, 'code', nullif(m.code, 0), 'text', left(m.error, 500),
        'until', case when m.status = 'FAILED' then clock_timestamp() + make_interval(secs => m.delay) end)) end
  from locked m where e.ctid = m.tid
  returning e.id
)
select m.id, e.status, is_owner, ({{template "has_claim.sql"}} and (m.status = 'PUBLISHED' or is_owner)) is true as is_claimed
from marks m left join only {{.schema}}.events e on {{template "has_id.sql" "m.id"}}
cross join lateral (select {{template "lock_term.sql" .}} as is_owner) term
where m.id not in (select id from marked)
  and (e.status = 'PUBLISHED' and e.claim_id = m.claim_id) is not true
  -- Any other mark removes the claim's id. But as long as the term goes on, no other relay can have written it.
  and (e.status = m.status and e.waits_for = m.waits_for and e.claim_id is null and is_owner) is not true
