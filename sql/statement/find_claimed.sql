-- Returns the claimed events of all relays (scanner.claimedRow). A claimed event stays in the index in which it has waited. Claims take
-- events from the front of an index, so the search does not read a whole backlog.
--
-- It also returns new events that claims may have skipped, because a transaction had locked them to cancel them. Their xmax shows the lock
-- even after a rollback. No claim would look at them again before the next full scan.
--   @oldest, @end              the range of sequence numbers in which new events may be claimed
--   @lanes, @due_froms, @due_sequences   where to begin the search among due events
--   @max_searched              maximum number of events to search in each lane
select id, claim_id, claim_expires_at, coalesce(abs(claimed_by), 0) as relay_number,
       coalesce(claim_expires_at, '-infinity') <= now() as is_expired,
       coalesce(claimed_by, 0) > 0 and claimed_by not in ({{template "connected_relays.sql" .}}) as is_absent,
       status <> 'PUBLISHING' as was_skipped,
       status <> 'PUBLISHING' and exists (select from only {{.schema}}.events e where e.id = waiting.id for update skip locked) as is_unlocked
from ((select id, status, claim_id, claim_expires_at, claimed_by, due_at is not null and xmax <> '0'::xid as was_locked from only {{.schema}}.events
       where waits_for = 'relay' and sequence >= @oldest and sequence < @end)
      union all
      (select due.* from {{template "lanes.sql"}} cross join lateral (
         select id, status, claim_id, claim_expires_at, claimed_by, false from only {{.schema}}.events
         where {{template "in_lane.sql" "l."}} and available_at <= now()
         order by available_at, sequence limit @max_searched) due)) waiting
where (status = 'PUBLISHING' or status = 'PENDING' and was_locked)
  -- Fails if the database is read-only. Then nobody can renew a lease, so an expired one does not mean that its relay has died.
  and not exists (select from only {{.schema}}.events where false for update)
