{{- /* The ordering keys that have held events, and whose first unfinished event is FAILED or DEAD, as "held_keys", in the order of the
       keys. A statement includes this after "with recursive".

       The search jumps from key to key in the index events_parked. Each jump reads one entry, even if a million events wait for one key.
       It stops after @max_keys keys, whatever their first events are. */ -}}
visited (ordering_key, number) as (
  select '' collate "C", 0
  union all
  select (select e.waits_on from only {{.schema}}.events e
          where e.waits_for = 'key' and e.published_at is null and e.waits_on > visited.ordering_key
          order by e.waits_on limit 1), visited.number + 1
  from visited
  where visited.ordering_key is not null and visited.number < @max_keys::int
), held_keys as (
  select visited.ordering_key, first.id, first.sequence, first.status
  from visited
  cross join lateral (select * from {{.schema}}.next_of_key(visited.ordering_key, statement_timestamp()) order by sequence limit 1) first
  where visited.ordering_key <> '' and first.status in ('FAILED', 'DEAD')
)