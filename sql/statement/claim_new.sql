-- Claims new events in the order of their sequence numbers, and finds out where the next searches can begin (docs/design.md, "The frontier").
--   @claimed_by   the number of the relay, negative if it holds no presence lock
--   @claim_id, @lease, @max_events, @max_bytes   the id, the duration and the limits of the new claim
--   @start                      the lowest sequence number of events to claim
--   @oldest                     the lowest sequence number of events in the index events_new, including claimed ones
--   @lanes, @due_froms, @due_sequences   the first event in each lane of the index events_due
--   @open_xids                  transactions that were open during an earlier claim, and so may commit events before these positions
--   @open_sequences, @open_times   for each of them: where to search if it has ended
--   @due_within                 how far ahead to search for the next due event
--   @skip_ids                   events to leave out, because the database refuses to change their rows
-- Returns a summary and the events (fragment/claim_result.sql). The summary has the columns of "checked", and:
--   now                         when this statement began
--   snapshot                    which transactions had ended
--   above_xmax                  the number of transactions that have begun with an id at or above the snapshot's xmax
--   last_sequence               the last value of the sequence
--   sequence_file               the number of the sequence's file, which changes when the sequence is restarted
--   oldest                      the lowest sequence number in events_new; null if there is none
--   lanes                       JSON: for each lane with events, the first one, and when the next unclaimed one is due
--   has_paused_events           whether events wait for a resume; only checked if @start is 0
with poll as materialized (
  select age(pg_snapshot_xmax(pg_current_snapshot())::xid) as above_xmax, -- first, because transactions that begin later do not count
         least(@start::bigint, ended.sequence) as start,
         (select sequence from only {{.schema}}.events e
          where waits_for = 'relay' and e.sequence >= least(@oldest::bigint, ended.sequence) order by e.sequence limit 1) as oldest,
         (select json_agg(json_build_object('lane', lane, 'time', first.available_at, 'sequence', first.sequence, 'next_due_at',
                   case when first.status <> 'PUBLISHING' then first.available_at else (
                     select available_at from only {{.schema}}.events
                     where {{template "in_lane.sql" "l."}} and available_at <= now() + @due_within::interval and status <> 'PUBLISHING'
                     order by available_at limit 1) end))
          from (select lane, least(due_from, ended.time), case when ended.time <= due_from then 0 else due_sequence end
                from {{template "lanes.sql"}}) l (lane, due_from, due_sequence)
          cross join lateral (
            select available_at, sequence, status from only {{.schema}}.events
            where {{template "in_lane.sql" "l."}} and available_at <= now() + @due_within::interval
            order by available_at, sequence limit 1) first) as lanes
  from (select min(sequence) as sequence, min(time) as time
        from unnest(@open_xids::xid8[], @open_sequences::bigint[], @open_times::timestamptz[]) as o (xid, sequence, time)
        where pg_visible_in_snapshot(xid, pg_current_snapshot())) ended
), candidates as materialized (
  select {{template "candidate_columns.sql"}}
  from only {{.schema}}.events
  where waits_for = 'relay' and sequence >= (select greatest(start, oldest) from poll where oldest is not null)
    and status in ('PENDING', 'FAILED') and id <> all (@skip_ids::uuid[])
  order by sequence
  limit @max_events
  for update skip locked
), {{template "claim_candidates.sql" .}}, summary as materialized (
  select checked.*, now(), pg_current_snapshot()::text as snapshot, above_xmax, oldest, lanes,
         pg_sequence_last_value({{.sequence_literal}}::regclass) as last_sequence,
         pg_relation_filenode({{.sequence_literal}}::regclass) as sequence_file,
         @start = 0 and exists (select from only {{.schema}}.events where waits_for = 'resume' and published_at is null) as has_paused_events
  from poll, checked
)
{{template "claim_result.sql"}}
