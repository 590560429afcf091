-- Counts the events that have failed or that RabbitMQ did not accept, in groups with the same status, last outcome and last error.
--   @max_events    maximum number of DEAD events to count, the newest first, and of others
--   @max_counted   maximum number of events to search (fragment/unpublished.sql)
--   @max_groups    maximum number of groups to return
-- Returns one row for each group, the largest first, with the event that was inserted first (admin.scanFailures).
with failed as (
  (select id, sequence, created_at, status, timeline->-1->>'outcome' as outcome, last_error from ({{template "unpublished.sql" .}}) e
   where status = 'FAILED' or status = 'PENDING' and waits_for not in ('key', 'resume') and timeline->-1->>'outcome' in ('nacked', 'unsent', 'unknown')
   limit @max_events)
  union all
  (select id, sequence, created_at, status, timeline->-1->>'outcome', last_error from only {{.schema}}.events
   where waits_for = 'operator' and published_at is null order by waits_on desc, sequence desc limit @max_events)
), groups as (
  select count(*) as events, sum(count(*)) over (partition by status = 'DEAD') >= @max_events as truncated,
         min(created_at) as oldest, max(created_at) as newest, (array_agg(id order by sequence))[1] as first_id
  from failed group by status, outcome, last_error order by events desc limit @max_groups
)
select g.events, g.truncated,
       {{template "shown_time.sql" "g.oldest"}} as oldest, {{template "shown_time.sql" "g.newest"}} as newest,
       {{template "summary_columns.sql" .}}
from groups g join only {{.schema}}.events e on {{template "has_id.sql" "g.first_id"}}
order by g.events desc, e.sequence
