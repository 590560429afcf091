-- Like count_consumer_events.sql, but also describes the last failure, which relays may not read
-- (admin.ConsumerFailures). Consumers may write any value, so texts and times are limited to what can be shown.
select left(c.consumer, 255) as consumer, c.state, c.events, c.is_lower_bound,
       {{template "shown_time.sql" "c.waiting_since"}} as waiting_since,
       {{template "shown_time.sql" "last.failed_at"}} as last_failed_at,
       coalesce(last.event_id::text, '') as last_event_id, coalesce(left(last.last_error, 1000), '') as last_error,
       (select true from only {{.schema}}.events e where e.id = last.event_id) is not null as is_in_outbox
from ({{template "consumer_counts.sql" .}}) c
left join lateral (
  select * from {{.schema}}.inbox_failures f
  where f.consumer = c.consumer and f.event_id = c.last_event_id offset 0) last on true
order by 1, 2
