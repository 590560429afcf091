-- Begins the term @term of the relay @relay, if the outbox has no owner, or still has the term @previous. Returns the outbox's id if so.
-- If the owner is another relay, its heartbeat must still be @previous_heartbeat, or have expired. The upper 32 bits of
-- a term name the relay.
-- The statement has to wait for the statements that have locked the previous term. So none of them commits afterwards.
with begun as (
  insert into {{.schema}}.owner as o (term, instance) values (@term::bigint, @relay::text)
  on conflict (is_only) do update set term = excluded.term, instance = excluded.instance, since = excluded.since
  where o.term = @previous::bigint
    and (o.term >> 32 = @term::bigint >> 32 or (
      select heartbeat = @previous_heartbeat::bigint or heartbeat < date_part('epoch', clock_timestamp()) * 1000
      from coalesce(pg_sequence_last_value({{.heartbeat_literal}}), 0) heartbeat))
  returning setval({{.heartbeat_literal}}, (date_part('epoch', clock_timestamp() + @valid_for::interval) * 1000)::bigint))
insert into {{.schema}}.source as s (schema_hash) select '{{.schema_hash}}' from begun
on conflict (schema_hash) do update set id = s.id returning id
