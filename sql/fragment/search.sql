{{- /* The searches of claim.sql (scanner.Search). All but the last also list the new events, one more than a claim can take.
         lane    the first @count due events of @lane, from @lane_time and @lane_sequence on
         gates   for each of @types: the first @counts events that wait for @causes, from the sequence number @starts on
         keys    for each of @keys: the first @count held events from @starts on, up to one that waits for something else
         ids     the events with @ids */ -}}
{{if ne .search "ids"}}
(select {{template "candidate_columns.sql"}} from only {{.schema}}.events
 where waits_for = 'relay' and sequence >= (select least(@next_new::bigint, sequence) from ended) and {{template "is_claimable.sql"}}
 order by sequence limit @max_events::int + 1)
{{end}}
{{if eq .search "lane"}} union all
(select {{template "candidate_columns.sql"}} from only {{.schema}}.events
 where waits_for = @lane::text and waits_for in ('time', 'schedule', 'capacity') and {{template "is_claimable.sql"}}
   and (available_at, sequence) >= (@lane_time::timestamptz, @lane_sequence::bigint) and available_at <= now()
 order by available_at, sequence limit @count::int)
{{else if eq .search "gates"}} union all
select e.* from unnest(@causes::text[], @types::text[], @starts::bigint[], @counts::int[]) as g (cause, type, start, count) cross join lateral (
  select {{template "candidate_columns.sql"}} from only {{.schema}}.events
  where waits_for = cause and waits_for in ('destination', 'resume') and published_at is null and waits_on = type and sequence >= start
    and {{template "is_claimable.sql"}}
  order by sequence limit count) e
{{else if eq .search "keys"}} union all
select tid, id, sequence, ordering_key, event_type, waits_for, takeovers, bytes
from unnest(@keys::text[], @starts::bigint[]) as k (key, start) cross join lateral (
  select *, bool_and(is_held) over (order by sequence rows unbounded preceding) as follows_only_held
  from (select {{template "candidate_columns.sql"}}, waits_for = 'key' and {{template "is_claimable.sql"}} as is_held
        from only {{.schema}}.events w where ordering_key = key and sequence >= start and {{template "holds_key.sql"}}
        order by sequence limit @count::int) first) e
where follows_only_held
{{else if eq .search "ids"}}
select {{template "candidate_columns.sql"}} from only {{.schema}}.events
where id = any (@ids::uuid[]) and {{template "is_claimable.sql"}}
{{end}}
