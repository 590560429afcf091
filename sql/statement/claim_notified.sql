-- Claims the few new events that a notification announces, in half the time of claim_new.sql. It handles only the usual case: if there are
-- @max_events or more, or if one is too large or has to wait for anything, it claims none.
--   @claim_id, @claimed_by, @lease, @max_events, @max_bytes, @max_event_bytes, @start   as in claim_new.sql
-- Returns a row for each claimed event.
update only {{.schema}}.events
set {{template "claim_changes.sql"}}
where ctid = any ((
  select array_agg(tid)
  from (select {{template "candidate_columns.sql"}}
        from only {{.schema}}.events
        where waits_for = 'relay' and sequence >= @start and status = 'PENDING'
        order by sequence
        limit @max_events
        for update skip locked) candidates
  having count(*) < @max_events and sum(bytes) <= least(@max_bytes::bigint, @max_event_bytes::bigint)
     and bool_and(available_at <= clock_timestamp()
                  and not exists (select from {{.schema}}.pauses p where p.event_type in ('', candidates.event_type))
                  and case when ordering_key <> '' then {{.schema}}.must_wait(array[id], array[ordering_key::text], sequence) = '{}' else true end))::tid[])
returning {{template "event_columns.sql"}}, headers, properties, payload, payload_bytes
