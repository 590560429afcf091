{{- /* The columns of the claimed event e that each claim returns (scanner.Claimed). age is in seconds. earlier is the id of the last earlier
       event that holds e's ordering key. The search for it begins at the key's entry in @key_starts, if it has one. */ -}}
id, sequence, created_at, attempts, redeliveries, waits_for, holds_key, bulk, coalesce(ordering_key, '') as ordering_key,
aggregate_type, aggregate_id, event_type, routing_key, exchange, redeliver_to_queue, content_type, mandatory,
date_part('epoch', clock_timestamp()) - date_part('epoch', coalesce(due_at, created_at)) as age,
case when ordering_key <> '' then (
  select w.id from only {{.schema}}.events w
  where w.ordering_key = e.ordering_key and {{template "holds_key.sql"}} and w.sequence < e.sequence
    and w.sequence >= coalesce((@key_starts::bigint[])[array_position(@busy_keys::text[], e.ordering_key::text)], 0)
  order by w.sequence desc limit 1) end as earlier
