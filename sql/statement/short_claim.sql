-- Claims all new events if nothing is unusual, and otherwise none (docs/design.md, "The claim"). It returns a row for each event.
--   @max_events        the number of events that is still usual
--   @max_event_bytes   the size of an event that is still usual
--   @lanes_time        where the search of the lanes begins
-- claim.sql lists the other parameters.
with ended as materialized (
  {{template "ended.sql"}}
), found as materialized ( -- the address of each new event, or null if the event is unusual
  select array(select case when claim_expires_at is null and takeovers = 0 and held_at is null and available_at <= now()
                            and {{template "event_bytes.sql"}} <= @max_event_bytes::bigint then ctid end
               from only {{.schema}}.events where {{template "is_new.sql"}} order by sequence limit @max_events::int + 1) as tids
)
update only {{.schema}}.events e
set {{template "set_claim.sql"}}, attempts = attempts + 1
where ctid = any ((select tids from found where cardinality(tids) <= @max_events -- all of them, if all can be locked
                   and tids <@ array(select ctid from only {{.schema}}.events where ctid = any (tids) for update skip locked))::tid[])
  and not exists (select from {{.schema}}.pauses)
  and not exists (select from only {{.schema}}.events -- no event is due soon; the sub-select keeps @lanes a condition of the index scan
                  where waits_for = any ((select @lanes::text[])::text[]) and waits_for in ('time', 'schedule', 'capacity')
                    and available_at between (select least(@lanes_time::timestamptz, time) from ended) and now() + @look_ahead::interval)
  and {{template "lock_term.sql" .}}
returning {{template "event_columns.sql" .}}, payload, payload_bytes, headers, properties,
          {{template "frontier_columns.sql" .}}, (select cardinality(tids) from found) as found
