{{- /* The columns of the event e in lists, for admin.Event. available_at is null if no claim is planned. */ -}}
e.id, e.sequence, e.status, e.waits_for, e.waits_on, e.event_type as type, e.aggregate_type, e.aggregate_id, e.ordering_key,
       e.bulk is true as bulk, e.attempts, e.redeliveries, e.redeliver_to_queue as queue,
       {{template "shown_time.sql" "e.created_at"}} as created_at,
       extract(epoch from clock_timestamp() - {{template "shown_time.sql" "e.created_at"}})::float8 as age,
       case when e.waits_for in ('relay', 'time', 'schedule', 'capacity') and e.available_at <> 'infinity'
            then {{template "shown_time.sql" "e.available_at"}} end as available_at,
       e.status in ('PENDING', 'FAILED') and {{template "is_paused.sql" .}} as is_paused,
       {{template "shown_time.sql" "e.published_at"}} as published_at,
       e.timeline->-1->>'outcome' as outcome, left(e.last_error, 1000) as last_error
