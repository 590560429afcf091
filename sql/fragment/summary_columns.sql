{{- /* The columns of the event e in lists, for admin.Event. JSON can't contain times after the year 9999, so they become null. */ -}}
e.id, e.sequence, e.status, e.waits_for, e.waits_on, e.event_type as type, e.aggregate_type, e.aggregate_id, e.ordering_key,
       e.bulk is true as bulk, e.attempts, e.redeliveries, e.redeliver_to_queue as queue, e.created_at,
       extract(epoch from clock_timestamp() - e.created_at)::float8 as age,
       case when e.waits_for in ('relay', 'time', 'schedule', 'capacity') and isfinite(e.available_at) and e.available_at < '9999-12-31'
            then e.available_at end as available_at,
       e.status in ('PENDING', 'FAILED') and {{template "is_paused.sql" .}} as is_paused,
       e.published_at, e.timeline->-1->>'outcome' as outcome, left(e.last_error, 1000) as last_error
