-- Claims the given events, new or due, after the database has refused to claim them together with others.
--   @claimed_by   the number of the relay, negative if it holds no presence lock
--   @claim_id, @lease, @max_events, @max_bytes   the id, the duration and the limits of the claim
--   @event_ids   the events
-- Returns a summary and the events (fragment/claim_result.sql). The summary has the columns of "checked".
with candidates as materialized (
  select {{template "candidate_columns.sql"}}
  from only {{.schema}}.events
  where id = any (@event_ids::uuid[]) and status in ('PENDING', 'FAILED')
    and (waits_for = 'relay' or waits_for not in ('key', 'resume') and available_at <= now())
  limit @max_events
  for update skip locked
), {{template "claim_candidates.sql" .}}, summary as materialized (
  select * from checked
)
{{template "claim_result.sql"}}
