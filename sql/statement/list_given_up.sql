-- Returns the events that a consumer has given up and not handled since, the last one first (admin.GivenUpEvent).
--   @consumer         the consumer
--   @elsewhere_only   whether to leave out the events that are in this outbox
--   @max_events       maximum number of rows; null for all
select f.event_id as id, coalesce(left(f.queue, 255), '') as queue, f.attempts,
       {{template "shown_time.sql" "f.failed_at"}} as given_up_at, left(f.last_error, 1000) as last_error
from {{.schema}}.inbox_failures f
where f.consumer = @consumer::text and {{template "failure_state.sql"}} = 'given_up'
  and not exists (select from {{.schema}}.inbox i where i.consumer = f.consumer and i.event_id = f.event_id offset 0)
  and not (@elsewhere_only::boolean and exists (select from only {{.schema}}.events e where e.id = f.event_id offset 0))
order by f.failed_at desc
limit @max_events::bigint
