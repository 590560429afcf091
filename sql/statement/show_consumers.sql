-- Returns what the inbox knows about an event: a row for each consumer that has handled it, or has failed to
-- (admin.ConsumerState).
--   @event_id   the event
-- Both primary keys begin with the consumer, because a second index would cost each handled event a write. So the statement first finds the
-- consumers, with one index entry for each. Consumers may write any value, so texts and times are limited to what can be shown.
select left(c.consumer, 255) as consumer, s.state, {{template "shown_time.sql" "s.at"}} as at,
       s.attempts, s.last_error, s.queue
from ({{template "consumer_names.sql" .}}) c cross join lateral (
  select 1 as precedence, 'handled' as state, i.processed_at as at, 0 as attempts, '' as last_error, '' as queue
  from {{.schema}}.inbox i where i.consumer = c.consumer and i.event_id = @event_id::uuid
  union all
  select 2, {{template "failure_state.sql"}}, f.failed_at, f.attempts, left(f.last_error, 1000), coalesce(left(f.queue, 255), '')
  from {{.schema}}.inbox_failures f where f.consumer = c.consumer and f.event_id = @event_id
  order by precedence limit 1) s
order by c.consumer
