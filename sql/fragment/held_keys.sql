{{- /* Up to @max_keys ordering keys that have held events, in their order. Each row is the first waiting event of its key, and held_since is
       when the first held one could have been sent. The search jumps from key to key, even if a million events wait for one. */ -}}
with recursive visited (key, held_since, number) as (
  select '' collate "C", null::timestamptz, 0
  union all
  select held.*, number + 1 from visited cross join lateral (
    select waits_on, coalesce(due_at, created_at) from only {{.schema}}.events
    where waits_for = 'key' and published_at is null and waits_on > visited.key order by waits_on, sequence limit 1) held
  where number < @max_keys::int
)
select held_since, first.* from visited cross join lateral (
  select * from only {{.schema}}.events where holds_key and ordering_key = visited.key order by sequence limit 1) first
