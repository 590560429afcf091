-- Lists the ordering keys that wait because their first unfinished event is FAILED or DEAD, in the order of the keys (admin.HeldKey).
--   @max_keys      maximum number of ordering keys to search
--   @max_counted   maximum number of waiting events to count for each key
--   @max_listed    maximum number of keys to return
select e.ordering_key, e.id as event_id, e.status, coalesce(e.due_at, e.created_at) as since,
       extract(epoch from clock_timestamp() - coalesce(e.due_at, e.created_at))::float8 as age,
       left(e.last_error, 1000) as last_error, {{template "count_waiting.sql" .}} as waiting_events
from (select * from ({{template "held_keys.sql" .}}) first where status in ('FAILED', 'DEAD') limit @max_listed) e
order by e.ordering_key
