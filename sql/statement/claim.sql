-- Claims events (docs/design.md, "The claim"). The parameters are the fields of scanner.Request, scanner.Frontier and scanner.Options.
-- Returns one row of "summary", and then the claimed events. The columns of the other part are null in each.
with ended as materialized (
  -- Transactions that were open during the last claim, and have ended since, may have committed events behind the frontier.
  select min(sequence) as sequence, min(time) as time
  from unnest(@open_xids::xid8[], @open_sequences::bigint[], @open_times::timestamptz[]) as o (xid, sequence, time)
  where pg_visible_in_snapshot(xid, pg_current_snapshot())
), paused as materialized (
  select array(select event_type from {{.schema}}.pauses) as pauses
), found as materialized (
  -- The events that fit are the first in the order of their sequence numbers. So none of them overtakes a new event that is left behind.
  -- An event that may have killed its relays counts as so large that it is claimed alone.
  select *, row_number() over earlier <= @max_events::int and (select '' <> all (pauses) from paused) and (row_number() over earlier = 1
            or sum(case when takeovers >= @alone_after::int then @max_bytes::int + 1 else least(bytes, 2147483647)::int end) over earlier <= @max_bytes) as fits
  from ({{template "search.sql" .}}) e
  window earlier as (order by sequence rows unbounded preceding)
), locked as materialized (
  select e.ctid as tid, bytes from found join only {{.schema}}.events e on e.ctid = found.tid
  where case when fits and not @list_only then {{template "lock_term.sql" .}} end
  for update of e skip locked
), claimed as (
  -- None of these columns is in an index, so that the update can be HOT. The upper 32 bits of a term name the relay.
  -- If the last claim has not ended, its attempt goes on. claim_expires_at tells that, and not the status, which people change by hand.
  update only {{.schema}}.events e
  set status = 'PUBLISHING', claim_id = @claim_id::uuid, term = @term::bigint, claimed_at = now(), claim_expires_at = now() + @lease::interval,
      attempts = attempts + (claim_expires_at is null)::int,
      takeovers = takeovers + (claim_expires_at is not null and term >> 32 is distinct from @term >> 32)::int
  from locked where e.ctid = locked.tid
  returning id, sequence, created_at, attempts, redeliveries, takeovers, waits_for, holds_key, bulk is true as bulk, bytes,
    held_at is not null as was_held, coalesce(ordering_key, '') as ordering_key,
    aggregate_type, aggregate_id, event_type, routing_key, exchange, redeliver_to_queue, content_type, mandatory,
    date_part('epoch', clock_timestamp()) - date_part('epoch', coalesce(due_at, created_at)) as age,
    case when available_at = created_at then 0 else date_part('epoch', available_at) - date_part('epoch', clock_timestamp()) end as due_in,
    available_at > created_at + interval '{{.clock_tolerance}}' as is_scheduled,
    case when ordering_key <> '' then (
      select w.id from only {{.schema}}.events w
      where w.ordering_key = e.ordering_key and {{template "holds_key.sql"}} and w.sequence < e.sequence
        and w.sequence >= coalesce((@key_starts::bigint[])[array_position(@busy_keys::text[], e.ordering_key::text)], 0)
      order by w.sequence desc limit 1) end as earlier,
    case when bytes <= @max_event_bytes::bigint and takeovers < @max_takeovers::int then payload end as payload,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then payload_bytes end as payload_bytes,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then headers end as headers,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then properties end as properties
), summary as materialized (
  select {{template "is_owner.sql" .}} as is_owner, now(), pauses, heads.*,
         pg_current_snapshot()::text as snapshot, age(pg_snapshot_xmax(pg_current_snapshot())::xid) as above_xmax,
         coalesce(pg_sequence_last_value({{.sequence_literal}}), 0) as last_sequence, pg_relation_filenode({{.sequence_literal}}) as sequence_file,
         (select json_agg(json_build_object('id', id, 'sequence', sequence, 'key', ordering_key, 'type', event_type, 'waits_for', waits_for, 'fits', fits))
          from found where id not in (select id from claimed)) as unclaimed
  from paused, ended, lateral ({{template "lane_heads.sql" .}}) heads
)
select * from summary left join claimed on false
union all
select * from summary right join claimed on false
