-- Adds an event for `outbox-relay enqueue`, and returns its id. The parameters are the columns, and:
--   @delay   seconds until the event is due
-- It does not call the function enqueue, because an overload in the schema would win against its polymorphic parameter. It has no RETURNING,
-- because producers may not read events.
with new as materialized (
  select coalesce(nullif(@id::text, '')::uuid, {{.schema}}.uuid_v7()) as id
), inserted as (
  insert into {{.schema}}.events
    (id, aggregate_type, aggregate_id, event_type, payload, payload_bytes, headers, properties, routing_key, exchange, content_type,
     ordering_key, mandatory, bulk, available_at)
  select id, @aggregate_type::text, @aggregate_id::text, @event_type::text, @payload::text::json, @payload_bytes::bytea, @headers::jsonb,
         @properties::jsonb, @routing_key::text, @exchange::text, @content_type::text, @ordering_key::text, @mandatory::boolean,
         @bulk::boolean, now() + make_interval(secs => greatest(@delay::float8, 0))
  from new
)
select id::text from new
