-- Claims all new events if nothing is unusual, and otherwise none (docs/design.md, "The claim"). It returns a row for each event.
--   @max_events        if there are more new events, it claims none
--   @max_event_bytes   if one of them is larger, it claims none
--   @lanes_time        where the search of the lanes begins
-- claim.sql lists the other parameters.
with ended as materialized (
  {{template "ended.sql"}}
), found as materialized (
  -- The address of each new event, or null if the event is unusual. An array with a null is contained (<@) in no other.
  select array(select case when claim_expires_at is null and takeovers = 0 and held_at is null and available_at <= now()
                            and {{template "event_bytes.sql"}} <= @max_event_bytes::bigint then ctid end
               from only {{.schema}}.events where {{template "is_new.sql"}} order by sequence limit @max_events::int + 1) as tids
)
update only {{.schema}}.events e
set {{template "set_claim.sql"}}, attempts = attempts + 1
where ctid = any ((select tids from found
                   where case when cardinality(tids) between 1 and @max_events then {{template "lock_term.sql" .}}
                         and tids <@ array(select ctid from only {{.schema}}.events where ctid = any (tids) for update skip locked) end)::tid[])
  and not exists (select from {{.schema}}.pauses)
  -- No event is due soon. @lanes is in a sub-select, because with a constant PostgreSQL would drop the condition, and read the whole index.
  and not exists (select from only {{.schema}}.events
                  where waits_for = any ((select @lanes::text[])::text[]) and waits_for in ('time', 'schedule', 'capacity')
                    and available_at between (select least(@lanes_time::timestamptz, time) from ended) and now() + @look_ahead::interval)
returning {{template "event_columns.sql" .}}, payload, payload_bytes, headers, properties,
          {{template "frontier_columns.sql" .}}, (select cardinality(tids) from found) as found
