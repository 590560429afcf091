{{- /* The events that are not PUBLISHED, with the name of their index: for each value of waits_for, the first @max_counted in that index. */ -}}
(select {{.new_literal}} as index_name, * from only {{.schema}}.events where waits_for = 'relay' order by sequence limit @max_counted)
union all
select {{.due_literal}}, e.* from unnest('{time,schedule,capacity}'::text[]) part cross join lateral (
  select * from only {{.schema}}.events where waits_for = part and waits_for in ('time', 'schedule', 'capacity')
  order by available_at limit @max_counted) e
union all
select {{.parked_literal}}, e.* from unnest('{destination,key,resume,operator,nothing}'::text[]) part cross join lateral (
  select * from only {{.schema}}.events
  where waits_for = part and waits_for in ('destination', 'key', 'resume', 'operator', 'nothing') and published_at is null
  order by waits_on, sequence limit @max_counted) e
