-- The general claim: claims new events, and the waiting ones that one search finds (docs/design.md, "The claim").
--
-- Who claims:
--   @term                  the term of the owner; once it is over, nothing is claimed
--   @claim_id, @lease      the id of this claim, and the time until it expires
-- Where it searches (scanner.Frontier; search.sql lists the parameters of each search):
--   @next_new              the sequence number at which the search for new events begins
--   @lanes, @lane_times, @lane_sequences      for each lane: where the search for its first event begins
--   @open_xids, @open_sequences, @open_times  for each transaction that was open during the last claim: where its events can begin
--   @look_ahead            how far ahead it searches the lanes
--   @skipped_ids           events to leave out
-- How much it takes:
--   @max_events            the maximum number of events
--   @max_bytes             the limit on their total size; the first event may be larger
--   @alone_after           an event with so many takeovers is claimed alone
--   @list_only             if true, it claims nothing, and only lists the events
-- What it reads of each event:
--   @max_event_bytes       the contents of a larger event are not read
--   @max_takeovers         nor are those of an event with so many takeovers, including this one
-- How it finds the earlier event of an ordering key:
--   @continue_after_dead   whether a DEAD event lets the later ones of its ordering key pass
--   @busy_keys, @key_starts   for a few ordering keys: a sequence number below which none of their events waits
--
-- It returns the row of "summary", in which the id is null, and then a row for each claimed event. The summary can't be a statement of its own, because the frontier
-- needs the snapshot in which the events were searched.
with ended as materialized (
  -- 1. How far behind the frontier can there be events?
  {{template "ended.sql"}}

), paused as materialized (
  -- 2. Which event types are paused? An empty name means the whole outbox.
  select array(select event_type from {{.schema}}.pauses) as pauses

), found as materialized (
  -- 3. Find events, and decide which of them fit into this claim. Those are the first in the order of their sequence numbers, so none of them
  -- overtakes a new event that is left behind. The sizes are added as integers, because a sum of bigints needs slow decimal arithmetic.
  select *, (select '' <> all (pauses) from paused)
            and row_number() over so_far <= @max_events::int
            and (row_number() over so_far = 1
                 or sum(least(bytes, 2147483647)::int) over so_far <= @max_bytes::bigint
                    and max(takeovers) over so_far < @alone_after::int) as fits
  from ({{template "search.sql" .}}) e
  window so_far as (order by sequence rows unbounded preceding)

), locked as materialized (
  -- 4. Lock the events that fit, except those that another session has locked or changed. The case keeps a claim without events from
  -- locking the owner's row, for which it would need a transaction id.
  select e.ctid as tid, bytes from found join only {{.schema}}.events e on e.ctid = found.tid
  where case when fits and not @list_only then {{template "lock_term.sql" .}} end
  for update of e skip locked

), claimed as (
  -- 5. Claim the locked events. If an event's last claim has not ended, that attempt goes on. claim_expires_at tells that, and not the
  -- status, which people change by hand. If that claim was another relay's, this is a takeover: the upper 32 bits of a term name the relay.
  -- A new attempt resets takeovers, so that a DEAD event is sent if somebody makes it PENDING by hand.
  update only {{.schema}}.events e
  set {{template "set_claim.sql"}},
      attempts = attempts + (claim_expires_at is null)::int,
      takeovers = case when claim_expires_at is null then 0
                       else takeovers + (term >> 32 is distinct from @term >> 32)::int end
  from locked where e.ctid = locked.tid
  returning {{template "event_columns.sql" .}}, takeovers, bytes, held_at is not null as was_held,
    case when available_at = created_at then 0 else date_part('epoch', available_at) - date_part('epoch', clock_timestamp()) end as due_in,
    available_at > created_at + interval '{{.clock_tolerance}}' as is_scheduled,
    case when bytes <= @max_event_bytes::bigint and takeovers < @max_takeovers::int then payload end as payload,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then payload_bytes end as payload_bytes,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then headers end as headers,
    case when bytes <= @max_event_bytes and takeovers < @max_takeovers then properties end as properties

), summary as materialized (
  -- 6. Report what the next claim needs to know: the first event of each lane, and the events that were found, but not claimed.
  select {{template "is_owner.sql" .}} as is_owner, pauses, heads.*, {{template "frontier_columns.sql" .}},
         (select json_agg(json_build_object('id', id, 'sequence', sequence, 'key', ordering_key, 'type', event_type, 'waits_for', waits_for, 'fits', fits))
          from found where id not in (select id from claimed)) as unclaimed
  from paused, ended, lateral ({{template "lane_heads.sql" .}}) heads
)
-- The joins only give both kinds of row the same columns. Those of the other kind are null.
select * from summary left join claimed on false
union all
select * from summary right join claimed on false
