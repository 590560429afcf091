-- Returns the id of each event that a claim would take now, and its sequence number if it is new, otherwise 0. It does not read
-- payloads and headers, because that fails if they are damaged.
--   @new   true: search as claim_new.sql does, with @start
--          false: as claim_due.sql, with @lane, @due_from, @due_sequence, @suspects, @max_attempts
--   @skip_ids, @max_events   as in both
(select id, sequence from only {{.schema}}.events
 where @new::boolean and waits_for = 'relay' and sequence >= @start and status in ('PENDING', 'FAILED')
   and id <> all (@skip_ids::uuid[])
 order by sequence
 limit @max_events)
union all
(select id, 0 from only {{.schema}}.events
 where not @new::boolean and {{template "in_lane.sql" "@"}} and available_at <= now()
    and status in ('PENDING', 'FAILED') and {{template "is_suspect.sql"}} = @suspects
   and id <> all (@skip_ids::uuid[])
 order by available_at, sequence
 limit @max_events)
