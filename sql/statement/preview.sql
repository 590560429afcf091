-- Counts the events that the commands redeliver, correct and discard would change, in groups of the same type and status.
--   @event_ids    the events to count; null: all of fragment/matching.sql
--   @max_groups   maximum number of groups
-- Returns one row for each group (admin.PreviewGroup). total_count counts all events, also if there are more groups.
select e.event_type as type, e.status, count(*) as count,
       {{template "shown_time.sql" "min(e.created_at)"}} as oldest,
       {{template "shown_time.sql" "max(e.created_at)"}} as newest,
       count(*) filter (where e.status = 'PENDING' and (e.waits_for = 'destination' or e.available_at = 'infinity')) as redeliverable_pending,
       count(*) filter (where e.status = 'PENDING' and e.waits_for = 'key') as held,
       (sum(count(*)) over ())::int8 as total_count
from (select * from ({{template "matching.sql" .}}) e where @event_ids::text[] is null
      union all
      select * from only {{.schema}}.events e where e.id = any (@event_ids::text[]::uuid[])) e
group by 1, 2
order by 3 desc, 1, 2
limit @max_groups
