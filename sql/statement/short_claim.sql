-- Claims all new events if nothing is unusual (docs/design.md, "The claim"). It returns a row for each, or one row with a null id if there
-- is none. If something is unusual, it claims nothing, and returns no row.
--   @max_events        more new events are unusual
--   @max_event_bytes   a larger event is unusual
--   @lanes_time        where the search of the lanes begins
-- claim.sql lists the other parameters.
with found as materialized (
  select tids from ({{template "ended.sql"}}) ended, lateral (
    -- The address of each new event, or null if the event is unusual. An array with a null is contained (<@) in no other.
    select array(select case when claim_expires_at is null and takeovers = 0 and held_at is null and available_at <= now()
                              and {{template "event_bytes.sql"}} <= @max_event_bytes::bigint then ctid end
                 from only {{.schema}}.events
                 where waits_for = 'relay' and sequence >= least(@next_new::bigint, ended.sequence) and {{template "is_claimable.sql"}}
                 order by sequence limit @max_events::int + 1) as tids offset 0) new
  where not exists (select from {{.schema}}.pauses)
    -- No event is due soon. @lanes is in a sub-select, because with a constant PostgreSQL would drop the condition, and read the whole index.
    and not exists (select from only {{.schema}}.events
                    where waits_for = any ((select @lanes::text[])::text[]) and waits_for in ('time', 'schedule', 'capacity')
                      and available_at between least(@lanes_time::timestamptz, ended.time) and now() + @look_ahead::interval offset 0)
    and case when tids = '{}' then {{template "is_owner.sql" .}}
             when cardinality(tids) <= @max_events then {{template "lock_term.sql" .}}
               and tids <@ array(select ctid from only {{.schema}}.events where ctid = any (tids) for update skip locked) end
), claimed as (
  update only {{.schema}}.events e set {{template "set_claim.sql"}}, attempts = attempts + 1
  where ctid = any ((select tids from found)::tid[])
  returning {{template "event_columns.sql" .}}, payload, payload_bytes, headers, properties
)
select claimed.*, cardinality(tids) as found, {{template "frontier_columns.sql" .}} from found left join claimed on true
