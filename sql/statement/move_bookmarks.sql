-- Moves the bookmarks of ordering keys to their first unfinished events, or creates them.
--   @ordering_keys
-- The other parameters say where events can be that this statement does not see yet. They come from an earlier claim:
--   @open_xids, @open_sequences, @open_times   the transactions that were open, each with its lowest sequence number and earliest time
--   @next_sequence, @polled_at                 the same for all transactions that began later
with still_open as materialized (
  select coalesce(array_agg(xid), '{}') as xids, coalesce(array_agg(sequence), '{}') as sequences, coalesce(array_agg(time), '{}') as times
  from unnest(@open_xids::xid8[], @open_sequences::bigint[], @open_times::timestamptz[]) as o (xid, sequence, time)
  where not pg_visible_in_snapshot(xid, pg_current_snapshot())
), moved as materialized (
  select key, (select ctid from {{.schema}}.bookmarks where ordering_key = key order by moved_at desc limit 1) as old_tid,
         least(@next_sequence::bigint, coalesce(pg_sequence_last_value({{.sequence_literal}}::regclass), 0) + 1, (
           select e.sequence from only {{.schema}}.events e
           where e.ordering_key = key and e.ordering_key <> '' and e.finished_at is null and not e.skipped
             and e.ordered_from is null and e.sequence >= start.sequence
           order by e.ordered_from, e.sequence limit 1)) as sequence,
         coalesce(timed.ordered_from, least(@polled_at::timestamptz, now())) as timed_from, coalesce(timed.sequence, 0) as timed_sequence
  from unnest(@ordering_keys::text[]) as key
  cross join {{.schema}}.search_start(key) start
  left join lateral (
    select e.ordered_from, e.sequence from only {{.schema}}.events e
    where e.ordering_key = key and e.ordering_key <> '' and e.finished_at is null and not e.skipped
      and (e.ordered_from, e.sequence) operator(pg_catalog.>=) (start.timed_from, start.timed_sequence) and e.ordered_from < least(@polled_at, now())
    order by e.ordered_from, e.sequence limit 1) timed on true
), deleted as (
  delete from {{.schema}}.bookmarks
  where ctid = any (array(select ctid from {{.schema}}.bookmarks where ctid = any (array(select old_tid from moved)) for update skip locked))
  returning ordering_key
)
insert into {{.schema}}.bookmarks (ordering_key, moved_at, sequence, timed_from, timed_sequence, open_xids, open_sequences, open_times)
select key, clock_timestamp(), sequence, timed_from, timed_sequence, xids, sequences, times
from moved, still_open
-- If somebody else has deleted the old bookmark meanwhile, it may have been wrong, and then so is the new one.
where old_tid is null or key in (select ordering_key from deleted)
on conflict do nothing
