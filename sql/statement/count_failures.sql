-- Counts the events that have failed or that RabbitMQ did not accept, in groups with the same status, last outcome and last error.
--   @max_events     maximum number of DEAD events to count, and of others. If there are more, the former are those that were inserted last,
--                   and the latter those that are due first.
--   @max_searched   maximum number of events to search in each lane of the index events_due, and of held or paused ones
--   @max_groups     maximum number of groups to return
-- Returns one row for each group, the largest first: the event that was inserted first (fragment/summary_columns.sql), and
--   events           the number of events
--   truncated        whether there may be more, because of the limits
--   oldest, newest   when the oldest and the newest event were created
with searched as materialized (
  select e.* from unnest(array['claim', 'time', 'schedule', 'destination', 'capacity']) as lane cross join lateral (
    select id, sequence, created_at, status, waits_for, timeline->-1->>'outcome' as outcome, last_error from only {{.schema}}.events
    where waits_for = lane and waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity') order by available_at limit @max_searched) e
  union all
  (select id, sequence, created_at, status, waits_for, timeline->-1->>'outcome', last_error from only {{.schema}}.events
   where waits_for in ('key', 'resume') and published_at is null order by waits_for, waits_on, sequence limit @max_searched)
), failed as (
  (select * from searched
   where status = 'FAILED' or status = 'PENDING' and waits_for not in ('key', 'resume') and outcome in ('nacked', 'unsent', 'unknown')
   limit @max_events)
  union all
  (select id, sequence, created_at, status, waits_for, timeline->-1->>'outcome', last_error from only {{.schema}}.events
   where waits_for = 'operator' and published_at is null order by waits_on desc, sequence desc limit @max_events)
), groups as (
  select count(*) as events,
         sum(count(*)) over (partition by status = 'DEAD') >= @max_events
           or status <> 'DEAD' and (select count(*) from searched) >= @max_searched as truncated,
         min(created_at) as oldest, max(created_at) as newest,
         -- The lowest sequence number, and the id of its event. All these numbers have 19 digits, so they can be compared as text.
         min((1000000000000000000 + sequence)::text || id::text collate "C") as first_event
  from failed
  group by status, outcome, last_error
  order by events desc
  limit @max_groups
)
select g.events, g.truncated, g.oldest, g.newest, {{template "summary_columns.sql" .}}
from groups g
join only {{.schema}}.events e on {{template "has_id.sql" "right(g.first_event, 36)::uuid"}}
order by g.events desc, e.sequence
