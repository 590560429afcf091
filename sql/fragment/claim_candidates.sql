{{- /* The common part of the statements that claim events. Before it, a statement selects and locks rows as "candidates", with the columns
       of candidate_columns.sql, in the order in which it wants them. This part changes as many of them as @max_bytes allows, but at least
       one, and returns them as "changed". Each is either claimed, or has to wait; then must_wait_for says for what:
         time     the producer has set available_at, and that time has not come
         schedule the same, but the time is far ahead; usually a trigger has already moved such events
         resume   its type or the whole outbox is paused
         key      an earlier event with the same ordering key is unfinished, and is not part of this claim
       "counted" has one row with the number of candidates.
       oversize is the size of an event with more than @max_event_bytes, whose payload and headers are left out; otherwise it is 0. */ -}}
paused as materialized (
  select array_agg(event_type) as types from {{.schema}}.pauses
), within_limit as materialized (
  select tid, id, ordering_key, case when bytes > @max_event_bytes then bytes else 0 end as oversize,
         case when available_at <> created_at and available_at > clock_timestamp() -- by default both are equal, even if the clock is set back
                then case when available_at > clock_timestamp() + interval '{{.clock_tolerance}}' then 'schedule' else 'time' end
              when (select types from paused) && array['', event_type::text] then 'resume' end as obstacle
  from (select *, row_number() over w as n, sum(bytes) over w as total from candidates window w as (rows unbounded preceding)) running_total
  where total <= @max_bytes or n = 1
), changed as (
  update only {{.schema}}.events e
  set status = case when must_wait_for is null then 'PUBLISHING' else status end,
      attempts = attempts + (must_wait_for is null)::int,
      claim_id = case when must_wait_for is null then @claim_id::uuid end,
      claimed_by = case when must_wait_for is null then @claimed_by::int end,
      claimed_at = case when must_wait_for is null then now() else claimed_at end,
      claim_expires_at = case when must_wait_for is null then clock_timestamp() + @lease::interval end,
      waits_for = coalesce(must_wait_for, waits_for),
      waits_on = case must_wait_for when 'key' then e.ordering_key
                                    when 'resume' then case when (select types from paused) @> array[e.event_type::text] then e.event_type::text else '' end
                                    else waits_on end,
      held_at = coalesce(held_at, case must_wait_for when 'key' then now() end),
      held_from = case must_wait_for when 'key' then waits_for else held_from end,
      due_at = case when must_wait_for in ('time', 'schedule') then available_at else due_at end,
      ordered_from = case when must_wait_for = 'schedule' then available_at
                          when ordered_from > now() then clock_timestamp() -- somebody has changed available_at by hand
                          else ordered_from end
  from (select tid, oversize,
               case when obstacle is not null then obstacle
                    when ordering_key <> '' and id = any ((select {{.schema}}.must_wait(array_agg(id), array_agg(ordering_key::text))
                                                           from within_limit where ordering_key <> '' and obstacle is null)::uuid[]) then 'key'
               end as must_wait_for
        from within_limit offset 0) decided
  where e.ctid = decided.tid
  returning must_wait_for, oversize, {{template "event_columns.sql"}},
            case waits_for when 'destination' then coalesce(waits_on, waited_on, '') else '' end as waited_for,
            case when must_wait_for is null and oversize = 0 then headers end as headers,
            case when must_wait_for is null and oversize = 0 then payload end as payload
), counted as (
  select count(*) as candidates from candidates
  having (select count(*) from changed) = (select count(*) from within_limit) or {{.schema}}.fail_unchanged()
)
