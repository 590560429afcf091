-- Lists the ordering keys that wait because their first unfinished event is FAILED or DEAD, in the order of the keys.
--   @max_keys      maximum number of ordering keys to search (fragment/held_keys.sql)
--   @max_counted   maximum number of waiting events to count for each key
--   @max_listed    maximum number of keys to return
-- Returns one row for each key (admin.HeldKey).
with recursive {{template "held_keys.sql" .}}
select first.ordering_key, first.id as event_id, first.status, coalesce(e.due_at, e.created_at) as since,
       extract(epoch from clock_timestamp() - coalesce(e.due_at, e.created_at))::float8 as age, e.last_error,
       {{template "count_waiting.sql" .}} as waiting_events
from (select * from held_keys limit @max_listed) first
join only {{.schema}}.events e on {{template "has_id.sql" "first.id"}}
order by first.ordering_key
