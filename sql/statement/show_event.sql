-- Returns one event with all its columns (admin.Detail).
--   @event_id           the event
--   @max_payload_size   the payload is null if it has more bytes
--   @max_counted        maximum number of events to count that wait for this one
select {{template "summary_columns.sql" .}},
       e.exchange, e.routing_key, e.content_type, e.mandatory, e.claim_id::text, e.takeovers, e.wake,
       case when octet_length(e.headers::text) > 1048576 then '"too large to be shown"' else nullif(e.headers::text, 'null') end as headers_json,
       case when octet_length(e.properties::text) > 1048576 then '"too large to be shown"' else nullif(e.properties::text, 'null') end as properties_json,
       to_jsonb(array(select entry || jsonb_build_object('text', left(entry->>'text', 1000), 'os_user', left(entry->>'os_user', 1000))
                      from jsonb_array_elements(e.timeline) entry)) as timeline, clock_timestamp() as now,
       body.type as payload_type, body.size as payload_size,
       case when body.type = 'json' and body.size <= @max_payload_size::int8 then e.payload end as payload_json,
       case when body.type = 'bytea' and body.size <= @max_payload_size::int8 then e.payload_bytes end as payload_bytes,
       case when e.due_at <> 'infinity' then {{template "shown_time.sql" "e.due_at"}} end as due_at,
       {{template "shown_time.sql" "e.claimed_at"}} as claimed_at,
       {{template "shown_time.sql" "e.claim_expires_at"}} as claim_expires_at,
       {{template "shown_time.sql" "e.first_published_at"}} as first_published,
       {{template "shown_time.sql" "e.held_at"}} as held_at,
       (select jsonb_build_object('id', id, 'status', status, 'event_type', event_type, 'last_error', left(last_error, 1000),
                                 'redeliver_to_queue', redeliver_to_queue)
        from only {{.schema}}.events
        where e.waits_for = 'key' and holds_key and ordering_key = e.ordering_key and sequence < e.sequence order by sequence limit 1) as earlier,
       case when e.holds_key and e.waits_for <> 'key' then {{template "count_waiting.sql" .}} else 0 end as waiting_events
from only {{.schema}}.events e
cross join lateral ( -- the column that the relay sends (scanner/events.go)
  select case when is_bytes then 'bytea' else 'json' end as type,
         case when is_bytes then octet_length(e.payload_bytes) else coalesce(octet_length(e.payload::text), 0) end as size
  from (select e.payload_bytes is not null and coalesce(e.payload::text, 'null') = 'null' as is_bytes) chosen
  offset 0) body
where e.id = @event_id::uuid
