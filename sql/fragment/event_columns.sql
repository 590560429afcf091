{{- /* The columns that a claim returns for each event, besides those that can be large.
       age is the number of seconds since the event could first be sent. */ -}}
id, sequence, created_at,
            date_part('epoch', clock_timestamp()) - date_part('epoch', coalesce(due_at, created_at)) as age,
            attempts, redeliveries, nacked, held_at is not null as was_held, coalesce(ordering_key, '') as ordering_key,
            aggregate_type, aggregate_id, event_type, routing_key, exchange, redeliver_to_queue, content_type, mandatory
