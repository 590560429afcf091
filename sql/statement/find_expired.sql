-- Returns the ids of claimed events whose lease has expired, because their relay died or was stopped. A claimed event stays in the index in
-- which it has waited. Claims take events from the front of an index, so the search does not read a whole backlog.
--   @oldest, @end              the range of sequence numbers in which new events may be claimed
--   @lanes, @due_froms, @due_sequences   where to begin the search among due events
--   @max_searched              maximum number of due events to search
--   @max_events                maximum number of events to return
--   @skip_ids                  events to leave out
select id
from ((select id, status, claim_expires_at from only {{.schema}}.events where waits_for = 'relay' and sequence >= @oldest and sequence < @end)
      union all
      (select due.* from {{template "lanes.sql"}} cross join lateral (
         select id, status, claim_expires_at from only {{.schema}}.events where {{template "in_lane.sql" "l."}} and available_at <= now()
         order by available_at, sequence limit @max_searched) due)) waiting
where status = 'PUBLISHING' and coalesce(claim_expires_at, '-infinity') <= now() and id <> all (@skip_ids::uuid[])
limit @max_events
