-- Claims events whose time has come: scheduled ones, retries, redeliveries, and held events that were released.
--   @claimed_by   the number of the relay, negative if it holds no presence lock
--   @claim_id, @lease, @max_events, @max_bytes   the id, the duration and the limits of the new claim
--   @lane, @due_from, @due_sequence   where to begin the search
--   @suspects       true: claim only suspects (fragment/is_suspect.sql); false: leave them out
--   @max_attempts   attempts after which an event is DEAD
--   @skip_ids       events to leave out, because the database refuses to change their rows
-- Returns a summary and the events (fragment/claim_result.sql). The summary has the columns of "checked", and:
--   has_suspects    whether all other due events are taken, and suspects are left
with candidates as materialized (
  select {{template "candidate_columns.sql"}}
  from only {{.schema}}.events
  where {{template "in_lane.sql" "@"}} and available_at <= now()
    and status in ('PENDING', 'FAILED') and {{template "is_suspect.sql"}} = @suspects
    and id <> all (@skip_ids::uuid[])
  order by available_at, sequence
  limit @max_events
  for update skip locked
), {{template "claim_candidates.sql" .}}, summary as materialized (
  select *, candidates < @max_events and not @suspects and exists (
    select from only {{.schema}}.events
    where {{template "in_lane.sql" "@"}} and available_at <= now()
      and status in ('PENDING', 'FAILED') and {{template "is_suspect.sql"}} and id <> all (@skip_ids::uuid[])) as has_suspects
  from checked
)
{{template "claim_result.sql"}}
