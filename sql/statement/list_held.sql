-- Lists the ordering keys that wait because their first unfinished event is FAILED or DEAD, in the order of the keys (admin.HeldKey).
--   @max_keys      maximum number of ordering keys to search
--   @max_counted   maximum number of waiting events to count for each key
--   @max_listed    maximum number of keys to return
select e.ordering_key, e.id as event_id, e.status, {{template "shown_time.sql" "since"}} as since,
       extract(epoch from clock_timestamp() - {{template "shown_time.sql" "since"}})::float8 as age,
       left(e.last_error, 1000) as last_error, {{template "count_waiting.sql" .}} as waiting_events
from (select * from ({{template "held_keys.sql" .}}) first where status in ('FAILED', 'DEAD') limit @max_listed) e
cross join lateral ( -- held_since is in the future, or even infinity, if somebody has made a scheduled event due by hand
  select case when isfinite(e.held_since) and e.held_since <= now() then e.held_since else e.created_at end as since) s
order by e.ordering_key
