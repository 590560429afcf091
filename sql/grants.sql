-- Creates four roles, and grants each the privileges that it needs (docs/setup.md). Run this after each `outbox-relay migrate`, with the
-- same role, which need not be a superuser. If your schema is not named outbox, use the output of `outbox-relay migrate --grants` instead.

do $migration$ -- one statement, so that nothing is granted after an error
declare
  previous_search_path constant pg_catalog.text := pg_catalog.current_setting('search_path');
  name pg_catalog.text;
begin
  set local search_path = pg_catalog, pg_temp;

  -- If the outbox belongs to a tenant, it must not be opened to the shared roles, or to those of another tenant.
  name := (select min(rolname) from pg_class c join pg_namespace n on n.oid = relnamespace cross join aclexplode(nspacl) join pg_roles r on r.oid = grantee
           where c.oid = $$outbox.events$$::regclass and starts_with(rolname, 'outbox_writer_') and rolname <> 'outbox_writer');
  if name is not null then
    raise 'this outbox belongs to a tenant: use --grants --tenant %', substr(name, length('outbox_writer_') + 1);
  end if;

  foreach name in array array['outbox_writer', 'outbox_relay', 'outbox_operator', 'outbox_consumer'] loop
    if not exists (select from pg_roles where rolname = name) then -- another database of this server may have created it
      execute format('create role %I', name);
    end if;
  end loop;

  -- By default every role may call every function. But ALTER DEFAULT PRIVILEGES may have changed that, so the grants below also name the
  -- functions.

  -- The migration has done this, but a dump without privileges (pg_dump --no-acl) loses it.
  revoke execute on function outbox.notify_relays, outbox.cancel, outbox.redeliver, outbox.discard, outbox.pause, outbox.resume from public;
  revoke execute on function outbox.correct from public;

  -- For services that produce events. They may insert events, directly or with enqueue(), but may set only the columns that are meant for
  -- producers. They may cancel scheduled events, but can't read events.
  grant usage on schema outbox to outbox_writer;
  grant insert (id, aggregate_type, aggregate_id, event_type, payload, headers, routing_key, exchange, content_type, available_at, ordering_key, bulk,
                payload_bytes, properties, mandatory)
    on outbox.events to outbox_writer;
  grant execute on function outbox.uuid_v7, outbox.enqueue, outbox.cancel to outbox_writer;

  -- For the relay. It claims and marks events (select, update), and it prunes (delete). It reads the sequences to find out
  -- where the next claim has to start, and whether writers have committed.
  grant usage on schema outbox to outbox_relay;
  grant select, update, delete on outbox.events to outbox_relay;
  grant select on sequence outbox.events_sequence_seq, outbox.commits to outbox_relay;
  grant select on outbox.schema_version, outbox.pauses to outbox_relay;
  grant select, insert, update, delete on outbox.owner, outbox.relays, outbox.source to outbox_relay;
  grant select, update on sequence outbox.heartbeat to outbox_relay;
  grant execute on function outbox.extend_timeline to outbox_relay;
  -- Only for counting the failures of consumers. Their errors are left out, because these may contain private data.
  grant select (consumer, event_id) on outbox.inbox to outbox_relay;
  grant select (consumer, event_id, failed_at, is_given_up, waiting_since) on outbox.inbox_failures to outbox_relay;

  -- For people on call. They may read events and insert a test event. They redeliver, correct, discard, pause and resume with functions that
  -- run with the rights of the schema's owner.
  grant usage on schema outbox to outbox_operator;
  grant select on sequence outbox.events_sequence_seq, outbox.heartbeat to outbox_operator;
  grant insert (id, aggregate_type, aggregate_id, event_type, payload, headers, routing_key, exchange, content_type, available_at, ordering_key, bulk,
                payload_bytes, properties, mandatory)
    on outbox.events to outbox_operator;
  grant select on outbox.events, outbox.schema_version, outbox.audit, outbox.inbox, outbox.relays, outbox.owner, outbox.pauses to outbox_operator;
  grant select on outbox.inbox_failures to outbox_operator;
  grant execute on function outbox.uuid_v7, outbox.enqueue, outbox.cancel, outbox.redeliver, outbox.discard, outbox.pause, outbox.resume to outbox_operator;
  grant execute on function outbox.correct to outbox_operator;

  -- For consumers. They record in the inbox which events they have handled, and prune the inbox.
  grant usage on schema outbox to outbox_consumer;
  grant select, insert on outbox.inbox_ordered to outbox_consumer;
  grant select, insert, delete on outbox.inbox to outbox_consumer;
  grant select, insert, update, delete on outbox.inbox_sequences, outbox.inbox_failures, outbox.inbox_attempts to outbox_consumer;
  grant execute on function outbox.first_seen, outbox.is_latest, outbox.count_failure, outbox.forget_failures, outbox.give_up, outbox.prune_inbox,
    outbox.retry_or_give_up, outbox.begin_attempt, outbox.end_attempt, outbox.record_ordered, outbox.prefetch_after_crash to outbox_consumer;
  grant execute on function outbox.retry_when_available to outbox_consumer;

  -- Optional. With pg_read_all_stats, the metric outbox_oldest_transaction_age_seconds includes the transactions of other roles, and `status`
  -- shows since when relays are connected. These roles can then also read the statements of all sessions.
  -- Since PostgreSQL 16, only a superuser or a role with ADMIN OPTION can grant it.
  begin
    grant pg_read_all_stats to outbox_relay, outbox_operator;
  exception when insufficient_privilege then
    raise notice 'pg_read_all_stats is not granted: the relay''s metric of the oldest transaction covers only its own';
  end;

  perform set_config('search_path', previous_search_path, true);
end $migration$;
