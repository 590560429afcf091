-- The whole schema, in four parts: events, operators, relays, inbox.
--
-- Three rules keep a caller's code from running with the rights of another role. sql/privileges_test.go checks them:
--   - A function sets its search_path if it is SECURITY DEFINER, or if it declares a variable. PL/pgSQL keeps the type that it has found at
--     the first call in a session, and that could be a temporary domain of the caller.
--   - A call of one of these functions passes the exact types, so that no overload in the schema fits better.
--   - A SECURITY DEFINER function is revoked from PUBLIC.
-- In the bodies of functions and in strings, the schema's name is always followed by a dot, as tools that copy schemas expect.

-- The version is a view and not a row, so that a dump without data contains it, and it remains when tests empty all tables. Each later
-- migration replaces the view. It raises oldest_relay if older programs would misunderstand the schema. They refuse to work then.
create view {{.schema}}.schema_version as select 1 as version, 1 as oldest_relay;

-- ==== Events ====
--
-- The table of events, its indexes and triggers, and the functions enqueue and cancel.

-- Returns a UUID of version 7 (RFC 9562): 48 bits for the time in milliseconds, 12 bits for the fraction of a millisecond (section 6.2,
-- method 3), and random bits. Such ids are in the order of time. So inserts only write to the end of the primary key, which is in the
-- cache, and a list by id has the order in which the events were created. The 14 hexadecimal digits of the time suffice until the year
-- 2527.
--
-- This function writes pg_catalog before each function and operator, because the caller's search_path may contain others with the same
-- names. All functions that are called for each event or message do the same. The other functions set a search_path of their own, which
-- costs about 10 microseconds a call. For uuid_v7 it would cost 20, because PostgreSQL can't inline a function with a search_path of its
-- own.
create function {{.schema}}.uuid_v7() returns uuid
language sql volatile parallel safe
as $$
  select pg_catalog.overlay(
    '0' operator(pg_catalog.||)
      pg_catalog.to_hex((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) operator(pg_catalog.*) 4096000)::bigint)
        operator(pg_catalog.||) pg_catalog.substr(pg_catalog.gen_random_uuid()::pg_catalog.text, 19),
    '7', 13, 0)::pg_catalog.uuid
$$;

-- Domains check the values, and not constraints of the table, because PostgreSQL parses such constraints again for every INSERT.
create domain {{.schema}}.status as text constraint must_be_one_of_six
  check (value in ('PENDING', 'PUBLISHING', 'PUBLISHED', 'FAILED', 'DEAD', 'DISCARDED'));
create domain {{.schema}}.event_type as varchar(255) constraint must_not_be_empty check (value <> ''); -- usually also the routing key
-- Headers and properties are json, because a jsonb of some kilobytes with numbers such as 1e131071 needs a gigabyte when it is read.
create domain {{.schema}}.headers as json constraint must_be_a_json_object
  check (json_typeof(value) in ('object', 'null')); -- some ORMs send JSON's null instead of SQL's

-- The relay sends the columns of type varchar(255) as short strings of AMQP 0-9-1, which have at most 255 bytes. A text of 255 characters
-- can have more bytes. The table does not check this, because six more domains would make a small transaction a tenth slower. The relay
-- checks it, and makes such an event DEAD. The same holds for wrong properties, and for an event with both payload and payload_bytes.
--
-- The column waits_for says where an event waits, and so in which index relays find it (docs/design.md, "An event's way"):
--   relay         it is new, and the next claim takes it
--   time          until available_at: it is retried or redelivered
--   schedule      until available_at: the producer has scheduled it
--   capacity      until live events leave room for it: it is bulk, or one of many that were redelivered
--   destination   until RabbitMQ accepts events of the type in waits_on again
--   resume        until the pause of the event type in waits_on ends
--   key           until the earlier events with the ordering key in waits_on are finished; such an event is called held
--   operator      it is DEAD
--   nothing       it is finished: PUBLISHED or DISCARDED
-- A claim changes status, but neither waits_for nor another indexed column. So it is a HOT update if the page has room for it.
--
-- PostgreSQL evaluates defaults in the order of the columns. The default of redeliveries is 0, but first gives the transaction its id (xid).
-- So a transaction has an id before its first sequence number, and relays know which open transactions may still commit an event with a
-- low number (docs/design.md, "The frontier").
create table {{.schema}}.events (
  attempts           integer     not null default 0,
  bulk               boolean     default false,
  holds_key          boolean     not null default false,
  takeovers          integer     not null default 0,
  redeliveries       integer     not null default (case when pg_catalog.pg_current_xact_id() is not null then 0 end),
  sequence           bigint      not null generated always as identity,
  created_at         timestamptz not null default now(),
  available_at       timestamptz not null default now(),
  due_at             timestamptz,
  held_at            timestamptz,
  claimed_at         timestamptz,
  claim_expires_at   timestamptz,
  published_at       timestamptz,
  first_published_at timestamptz,
  finished_at        timestamptz,
  id                 uuid        not null default {{.schema}}.uuid_v7(),
  claim_id           uuid,
  term               bigint,
  status             {{.schema}}.status not null default 'PENDING',
  waits_for          text collate "C" not null default 'relay',
  waits_on           text collate "C",
  ordering_key       varchar(511) collate "C",
  aggregate_type     varchar(255) not null,
  aggregate_id       varchar(255) not null,
  event_type         {{.schema}}.event_type not null,
  routing_key        varchar(255),
  exchange           varchar(255),
  redeliver_to_queue varchar(255),
  content_type       varchar(255),
  headers            {{.schema}}.headers,
  wake               text,
  last_error         text,
  timeline           jsonb,
  payload            json,
  payload_bytes      bytea,
  properties         json,
  mandatory          boolean,
  constraint events_pkey primary key (id)
) with (
  fillfactor = 80,                         -- leaves room for HOT claims of a few events at a time (docs/performance.md, "Disk")
  autovacuum_vacuum_scale_factor = 0.002,  -- a small share, because most rows are finished, and only the few others change
  autovacuum_vacuum_threshold = 10000,
  autovacuum_vacuum_insert_scale_factor = 0.05,
  autovacuum_vacuum_insert_threshold = 10000,
  autovacuum_analyze_scale_factor = 0.05,
  autovacuum_analyze_threshold = 10000,    -- because each vacuum or analyze makes all sessions plan their statements on the table again
  autovacuum_vacuum_cost_delay = 1
);

comment on column {{.schema}}.events.attempts is 'number of attempts to publish the event, without those that ended because of an outage or a shutdown';
comment on column {{.schema}}.events.bulk is 'whether the event gives way to others, as those of a backfill should; null means false';
comment on column {{.schema}}.events.payload_bytes is 'the body of the message if it is not JSON; instead of payload';
comment on column {{.schema}}.events.properties is 'an object with any of the AMQP properties priority, expiration, reply_to, correlation_id, content_encoding, type, app_id and timestamp';
comment on column {{.schema}}.events.mandatory is 'whether the event needs a queue to become PUBLISHED; null: yes, unless the relay has --unroutable=accept';
comment on column {{.schema}}.events.holds_key is 'whether the event waits, and later ones with its ordering_key have to wait for it';
comment on column {{.schema}}.events.takeovers is 'how many relays in a row have died or lost the outbox while they had claimed the event';
comment on column {{.schema}}.events.redeliveries is 'how often an operator has sent the event again';
comment on column {{.schema}}.events.available_at is 'the event is not claimed before this time';
comment on column {{.schema}}.events.due_at is 'when the event could first be sent, if it was scheduled or redelivered; otherwise null, and created_at is that time';
comment on column {{.schema}}.events.held_at is 'when a relay first found that the event has to wait for an earlier one with the same ordering_key';
comment on column {{.schema}}.events.claimed_at is 'when the event was last claimed';
comment on column {{.schema}}.events.term is 'while the event is PUBLISHING: the term of the owner that has claimed it';
comment on column {{.schema}}.events.first_published_at is 'when the event was first PUBLISHED, if it has been redelivered since';
comment on column {{.schema}}.events.finished_at is 'when the event became PUBLISHED or DISCARDED; the retention counts from here';
comment on column {{.schema}}.events.claim_id is 'the claim that holds the event, or that published it';
comment on column {{.schema}}.events.waits_for is 'relay, time, schedule, capacity, destination, resume, key, operator or nothing; while the event is PUBLISHING, what it waited for before';
comment on column {{.schema}}.events.waits_on is 'the event type if the event waits for a destination or a resume, its ordering key if it is held; otherwise null';
comment on column {{.schema}}.events.ordering_key is 'the event is published after all earlier events with the same key; null or empty: it waits for none';
comment on column {{.schema}}.events.redeliver_to_queue is 'the only queue that gets the event, because an operator has redelivered it to this queue; null when it is PUBLISHED';
comment on column {{.schema}}.events.wake is 'why the relay that published the event looked for events: notify, scan, due, start, reconnect, poll, backlog or bulk (docs/logs.md)';
comment on column {{.schema}}.events.timeline is 'failed attempts, redeliveries and the discard, oldest first; null if there are none';

-- Each index costs every INSERT a little, even if the event does not enter it. So all rare states share events_parked: it contains the
-- events that wait for a destination, a key, a resume or an operator, and DISCARDED ones.
create index events_new on {{.schema}}.events (sequence) where waits_for = 'relay';
create index events_due on {{.schema}}.events (waits_for, available_at, sequence) where waits_for in ('time', 'schedule', 'capacity');
create index events_parked on {{.schema}}.events (waits_for, waits_on, sequence)
  where waits_for in ('destination', 'key', 'resume', 'operator', 'nothing') and published_at is null;
create index events_by_key on {{.schema}}.events (ordering_key, sequence) where holds_key;
create index events_finished on {{.schema}}.events (finished_at, sequence) where finished_at is not null;

-- Lets scheduled and bulk events wait apart from the start, so that a million of them are not in the way of new events. If triggers are
-- disabled, the first claim that meets a scheduled event moves it, and bulk has no effect.
--
-- An event that is due within {{.clock_tolerance}} keeps its place among the events of its ordering key, because a producer's "now" may be
-- that far ahead of the database's. One that is scheduled for later lets them pass.
--
-- The function also refuses an event without a payload, because a constraint or another trigger would cost all writers more.
create function {{.schema}}.schedule() returns trigger language plpgsql as $$
begin
  if new.payload is null and new.payload_bytes is null then
    raise exception 'an event needs payload or payload_bytes, but both are null'
      using errcode = 'not_null_violation', schema = tg_table_schema, table = tg_table_name, column = 'payload';
  end if;
  if new.waits_for operator(pg_catalog.<>) 'relay' then -- the row comes from a dump
    return new;
  elsif new.status operator(pg_catalog.=) 'DEAD' then -- it was copied from another outbox
    new.waits_for := 'operator';
  elsif new.status operator(pg_catalog.=) any ('{PUBLISHED,DISCARDED}') then
    new.waits_for := 'nothing';
    new.finished_at := coalesce(new.published_at, pg_catalog.now());
    return new;
  else
    if new.available_at operator(pg_catalog.>) pg_catalog.clock_timestamp() and new.available_at operator(pg_catalog.<>) new.created_at then
      new.due_at := new.available_at;
    elsif new.bulk is not true then
      return new;
    end if;
    new.waits_for := case when new.bulk then 'capacity' else 'schedule' end;
    new.available_at := greatest(new.available_at, pg_catalog.clock_timestamp()); -- relays do not search the past
  end if;
  new.holds_key := coalesce(new.ordering_key operator(pg_catalog.<>) '', false) and coalesce(
    new.due_at operator(pg_catalog.<=) (pg_catalog.clock_timestamp() operator(pg_catalog.+) interval '{{.clock_tolerance}}'), true);
  return new;
end $$;
create trigger events_schedule before insert on {{.schema}}.events
  for each row when (new.available_at > new.created_at or new.bulk or new.status <> 'PENDING' or new.payload is null)
  execute function {{.schema}}.schedule();

-- Makes waits_for follow the status after an UPDATE by hand, because otherwise no relay would find the event. The statements of the relay
-- set both.
create function {{.schema}}.follow_status() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  fitting text := case when new.status in ('PUBLISHED', 'DISCARDED') then 'nothing'
                       when new.status = 'DEAD' then 'operator'
                       when new.waits_for in ('nothing', 'operator') then 'time'
                       else new.waits_for end;
begin
  if (new.status = 'PUBLISHED') <> (new.published_at is not null) then
    raise exception 'event %: status % does not go with published_at %', new.id, new.status, coalesce(new.published_at::text, 'null')
      using errcode = 'check_violation', schema = tg_table_schema, table = tg_table_name, column = 'status';
  end if;
  if tg_relid <> {{.table_literal}}::regclass then
    raise exception 'the schema % was copied or renamed: run `outbox-relay migrate` for it', tg_table_schema;
  elsif fitting <> new.waits_for or new.published_at <> new.finished_at then
    update only {{.schema}}.events
    set waits_for = fitting, waits_on = null, holds_key = fitting <> 'nothing' and coalesce(ordering_key, '') <> '',
        available_at = case when fitting = 'time' then greatest(available_at, clock_timestamp()) else available_at end,
        finished_at = case when fitting = 'nothing' then coalesce(published_at, clock_timestamp()) end
    where id = new.id;
  end if;
  return null;
end $$;
create trigger events_follow_status after update of status, published_at on {{.schema}}.events
  for each row when (new.status <> 'PUBLISHING' and new.waits_for = old.waits_for) execute function {{.schema}}.follow_status();

-- Counts the transactions that have begun to commit events. Relays read it to find those that have not notified.
create sequence {{.schema}}.commits;

-- Wakes the relays at the commit of a transaction that has inserted events (docs/design.md, "The wake-up"). Transactions that notify commit
-- one at a time, so only the one that gets the notifier's lock does. The others are found by the check that follows its notification.
-- listener/notifier.pml shows why each step is needed, and in this order.
--
-- It is SECURITY DEFINER, because the role at the commit may have no privilege for the schema. It ignores all errors, because a wake-up is
-- not worth a failed commit, and some drivers would not even report that. The scan then finds the events.
create function {{.schema}}.notify_relays() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set lock_timeout = '50ms'
as $$
declare
  has_commit_lock boolean;
  number bigint;
  key bigint;
begin
  if not nullif(current_setting('outbox_relay.notify', true), '')::boolean then -- off, for example for two-phase commit
    return null;
  end if;
  has_commit_lock := pg_try_advisory_xact_lock_shared({{.commit_class}}, {{.commits_literal}}::regclass::oid::int);
  number := nextval({{.commits_literal}});
  key := {{template "notifier_key.sql" .}};
  -- Relays test both locks by taking them for an instant, the notifier's in shared mode. A writer that meets such a test notifies, too.
  if pg_try_advisory_xact_lock(key) or not has_commit_lock or (pg_try_advisory_lock_shared(key) and pg_advisory_unlock_shared(key)) then
    if pg_notification_queue_usage() < 0.25 then -- if the queue is full, each commit with a NOTIFY fails
      perform pg_notify('outbox_relay', tg_table_schema || chr(10) || number);
    end if;
  end if;
  return null;
exception when others then
  return null;
end $$;
revoke execute on function {{.schema}}.notify_relays from public;

-- The first row of a transaction sets a flag, so that the trigger is queued once and not for each row. Each outbox has its own flag.
create constraint trigger events_notify after insert on {{.schema}}.events deferrable initially deferred
  for each row when (case when current_setting('{{.queued_flag}}', true) = 'y' then false else set_config('{{.queued_flag}}', 'y', true) is not null end)
  execute function {{.schema}}.notify_relays();

-- Adds an event, and returns its id. It does the same as an INSERT, and the caller needs the same privileges.
create function {{.schema}}.enqueue(
  aggregate_type text,
  aggregate_id   anycompatible, -- a text, an integer or a UUID, as in an INSERT
  event_type     text,
  payload        json        default null,
  headers        jsonb       default null,
  routing_key    text        default null,
  exchange       text        default null,
  available_at   timestamptz default null,
  id             uuid        default null,
  content_type   text        default null,
  ordering_key   text        default null,
  bulk           boolean     default false,
  payload_bytes  bytea       default null,
  properties     jsonb       default null,
  mandatory      boolean     default null,
  own_table      regclass    default {{.table_literal}} -- not for callers: unlike the body, a default follows a renamed schema
) returns uuid
language plpgsql
as $$
begin
  if own_table operator(pg_catalog.<>) {{.table_literal}}::pg_catalog.regclass then
    raise exception 'the schema of % was copied or renamed: run `outbox-relay migrate` for it', own_table;
  end if;
  enqueue.id := coalesce(enqueue.id, {{.schema}}.uuid_v7());
  insert into {{.schema}}.events
    (id, aggregate_type, aggregate_id, event_type, payload, headers, routing_key, exchange, available_at, content_type, ordering_key, bulk,
     payload_bytes, properties, mandatory)
  values
    (enqueue.id, enqueue.aggregate_type, enqueue.aggregate_id, enqueue.event_type, enqueue.payload, enqueue.headers,
     enqueue.routing_key, enqueue.exchange, coalesce(enqueue.available_at, pg_catalog.now()), enqueue.content_type, enqueue.ordering_key,
     enqueue.bulk, enqueue.payload_bytes, enqueue.properties, enqueue.mandatory);
  return enqueue.id;
end $$;

-- Cancels a scheduled event in the caller's transaction. The result is one of these:
--   cancelled   the event is DISCARDED, and was never sent; also if it had been cancelled or discarded in time before
--   too late    its time has come, or it was claimed or redelivered before
--   unknown     there is no such event
--
-- The status alone does not prove that an event was never sent, because a crash of PostgreSQL can lose a claim. But relays send no event
-- before its time, and none that is locked. So cancel reads the clock after it has locked the row.
create function {{.schema}}.cancel(id uuid) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
as $$
declare
  due timestamptz;
  locked_at timestamptz;
begin
  -- Other events are not locked, because relays would have to leave them alone until the caller's transaction ends.
  select e.available_at into due from only {{.schema}}.events e
  where e.id = cancel.id and e.status = 'PENDING' and e.claimed_at is null and e.redeliveries = 0
    and e.available_at <> e.created_at and e.available_at > clock_timestamp()
  for no key update;
  locked_at := clock_timestamp();
  if not found or due <= locked_at then
    return coalesce((
      select case when e.status = 'DISCARDED' and e.claimed_at is null and e.redeliveries = 0
                    and e.available_at <> e.created_at and e.available_at > e.finished_at then 'cancelled' else 'too late' end
      from only {{.schema}}.events e where e.id = cancel.id), 'unknown');
  end if;
  update only {{.schema}}.events e
  set status = 'DISCARDED', waits_for = 'nothing', waits_on = null, holds_key = false, finished_at = locked_at,
      timeline = {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
        'at', locked_at, 'outcome', 'discarded', 'by', session_user, 'text', 'cancelled by its producer'))
  where e.id = cancel.id;
  return 'cancelled';
end $$;
revoke execute on function {{.schema}}.cancel from public; -- because it runs with the rights of the schema's owner

-- ==== Operators ====
--
-- Functions for people on call, who redeliver events (send them again), discard, pause and resume them. They need no privilege to change
-- the tables, because the functions run with the rights of the schema's owner. The table audit records each change, with user and reason.

create table {{.schema}}.audit (
  id        bigint      not null generated always as identity primary key,
  at        timestamptz not null default clock_timestamp(),
  action    text        not null check (action in ('redeliver', 'discard', 'pause', 'resume')),
  db_user   text        not null default session_user,
  os_user   text,
  reason    text        not null,
  queue     varchar(255),
  event_type text,
  event_ids uuid[]      not null
);
comment on column {{.schema}}.audit.os_user is 'the user on the client''s machine, as the client claims; only db_user is verified';
comment on column {{.schema}}.audit.event_type is 'the type that was paused or resumed; null: the whole outbox, or another action';
comment on column {{.schema}}.audit.queue is 'the only queue that the events were redelivered to; null: all queues that are bound for them';

-- Returns the timeline of an event with one more entry. It keeps the last 20 entries. Entries are numbered from 1 in "n", so the "n" of the
-- first remaining entry shows how many were dropped. During an outage an event may be handed back many times (outcome unsent or unknown).
-- Such repetitions become one entry, with their number in "times" and the time of the first one in "since".
create function {{.schema}}.extend_timeline(timeline jsonb, entry jsonb) returns jsonb
language plpgsql immutable parallel safe set search_path = pg_catalog, pg_temp
as $$
declare
  last jsonb := timeline->-1;
begin
  entry := jsonb_strip_nulls(entry);
  if last is null then
    return jsonb_build_array(entry || '{"n": 1}');
  elsif entry->>'outcome' in ('unsent', 'unknown') and last->>'outcome' = entry->>'outcome' then
    return (timeline - -1) || jsonb_build_array(entry || jsonb_build_object('n', last->'n',
      'times', coalesce((last->>'times')::int, 1) + 1, 'since', coalesce(last->'since', last->'at')));
  end if;
  if jsonb_array_length(timeline) >= 20 then
    timeline := timeline - 0;
  end if;
  return timeline || jsonb_build_array(entry || jsonb_build_object('n', (last->>'n')::int + 1));
end $$;

create function {{.schema}}.require_reason(reason text) returns void
language plpgsql immutable parallel safe
as $$
begin
  if coalesce(reason, '') = '' then
    raise exception 'say why: the reason is kept in the audit table and in the event''s timeline'
      using errcode = 'invalid_parameter_value';
  end if;
end $$;

-- Asks the relay for a scan, at the commit.
create function {{.schema}}.wake_relays() returns void language sql
as $$ select pg_notify('outbox_relay', (parse_ident({{.table_literal}}))[1]) where pg_notification_queue_usage() < 0.25 $$;

-- Sends events again, with the same ids, in the order of the parameter ids. The parameter rate is the number of events to send a second; if
-- it is null, all are sent at once. If queue is not null, only the queue with this name gets the events. The number of attempts starts at 0
-- again. This works for events that are PUBLISHED, FAILED or DEAD, for those that wait for their destination, and for those that a producer
-- has scheduled for 'infinity'. Returns one row for each event: whether it will be sent, and if not, why.
create function {{.schema}}.redeliver(
  ids     uuid[],
  reason  text,
  rate    float8 default null,
  os_user text   default null,
  queue   text   default null,
  bulk    boolean default false -- whether the events give way to live ones even if there are at most 100
) returns table (event_id uuid, done boolean, remark text)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
  began timestamptz;
begin
  perform {{.schema}}.require_reason(reason);
  if rate <= 0 then
    raise exception 'the rate must be above 0 events a second' using errcode = 'invalid_parameter_value';
  end if;
  if octet_length(queue) not between 1 and 255 then
    raise exception 'the name of a queue has 1 to 255 bytes; for all queues, give null' using errcode = 'invalid_parameter_value';
  end if;
  perform {{.schema}}.wake_relays();
  perform pg_current_xact_id(); -- before the clock is read (docs/design.md, "The frontier")
  began := clock_timestamp();
  return query
    with given as (
      select g.id, min(g.position) as position from unnest(ids) with ordinality as g (id, position) group by g.id
    ), changeable as materialized (
      select e.id from only {{.schema}}.events e
      where e.id = any (ids)
        and (e.status in ('PUBLISHED', 'FAILED', 'DEAD') or e.status = 'PENDING' and (e.waits_for = 'destination' or e.available_at = 'infinity'))
      for update skip locked -- so that this function does not wait for a relay
    ), scheduled as (
      select c.id, began + make_interval(secs => coalesce((row_number() over (order by g.position) - 1) / rate, 0)) as due
      from changeable c join given g on g.id = c.id
    ), changed as (
      update only {{.schema}}.events e
      set status = 'PENDING', waits_for = case when redeliver.bulk or cardinality(ids) > 100 then 'capacity' else 'time' end, waits_on = null,
          attempts = 0, takeovers = 0,
          first_published_at = coalesce(e.first_published_at, e.published_at), published_at = null, claimed_at = null, wake = null,
          available_at = s.due, due_at = s.due, held_at = null, finished_at = null, claim_id = null, claim_expires_at = null,
          redeliveries = e.redeliveries + 1, redeliver_to_queue = redeliver.queue,
          timeline = {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
            'at', clock_timestamp(), 'outcome', 'redelivered', 'by', session_user, 'os_user', os_user, 'text', reason,
            'queue', redeliver.queue, 'until', case when rate > 0 then s.due end))
      from scheduled s
      where e.id = s.id
      returning e.id
    ), audited as (
      insert into {{.schema}}.audit (action, os_user, reason, queue, event_ids)
      select 'redeliver', redeliver.os_user, redeliver.reason, redeliver.queue, array_agg(c.id) from changed c having count(*) > 0
    )
    select g.id, c.id is not null,
           case when c.id is not null then null
                when e.id is null then 'there is no such event'
                when e.waits_for = 'key' then 'it waits for an earlier event with the same ordering key, and will be sent after that one'
                when e.status = 'PENDING' then 'it is PENDING: it will be sent by itself'
                when e.status = 'PUBLISHING' then 'it is PUBLISHING: a relay is sending it, wait for the outcome'
                when e.status = 'DISCARDED' then 'it is DISCARDED, and that is final'
                else 'a relay is working on it at this moment: try again' end
    from given g left join changed c on c.id = g.id left join only {{.schema}}.events e on e.id = g.id
    order by g.position;
end $$;

-- Discards events, so that they are never sent. This works for events that are PENDING, FAILED or DEAD. Returns one row for each event:
-- whether it was discarded, and if not, why. The relay then sends the events that waited only for them.
create function {{.schema}}.discard(
  ids     uuid[],
  reason  text,
  os_user text default null
) returns table (event_id uuid, done boolean, remark text)
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
as $$
begin
  perform {{.schema}}.require_reason(reason);
  return query
    with given as (
      select g.id, min(g.position) as position from unnest(ids) with ordinality as g (id, position) group by g.id
    ), changeable as materialized (
      select e.id from only {{.schema}}.events e
      where e.id = any (ids) and e.status in ('PENDING', 'FAILED', 'DEAD')
      for update skip locked
    ), changed as (
      update only {{.schema}}.events e
      set status = 'DISCARDED', waits_for = 'nothing', waits_on = null, holds_key = false, finished_at = clock_timestamp(),
          timeline = {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
            'at', clock_timestamp(), 'outcome', 'discarded', 'by', session_user, 'os_user', os_user, 'text', reason))
      from changeable c
      where e.id = c.id
      returning e.id
    ), audited as (
      insert into {{.schema}}.audit (action, os_user, reason, event_ids)
      select 'discard', discard.os_user, discard.reason, array_agg(c.id) from changed c having count(*) > 0
    )
    select g.id, c.id is not null,
           case when c.id is not null then null
                when e.id is null then 'there is no such event'
                when e.status = 'PUBLISHING' then 'it is PUBLISHING: a relay is sending it, wait for the outcome'
                when e.status = 'PUBLISHED' then 'it is PUBLISHED: RabbitMQ has it'
                when e.status = 'DISCARDED' then 'it is DISCARDED already'
                else 'a relay is working on it at this moment: try again' end
    from given g left join changed c on c.id = g.id left join only {{.schema}}.events e on e.id = g.id
    order by g.position;
  perform {{.schema}}.wake_relays();
end $$;

-- Each row is a pause. If the whole outbox is paused, claims take nothing. Otherwise the relay lets paused events wait for the resume.
create table {{.schema}}.pauses (
  event_type text collate "C" not null primary key, -- empty: the whole outbox
  paused_at  timestamptz not null default clock_timestamp(),
  db_user    text        not null default session_user,
  os_user    text,
  reason     text        not null
);

-- Pauses the events of one type, or the whole outbox if event_type is null. Claims that begin after the commit obey the pause. Returns
-- false if this pause exists already.
create function {{.schema}}.pause(event_type text, reason text, os_user text default null) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
  perform {{.schema}}.require_reason(reason);
  if event_type = '' then
    raise exception 'the event type is empty; for the whole outbox, give null' using errcode = 'invalid_parameter_value';
  end if;
  insert into {{.schema}}.pauses (event_type, os_user, reason) values (coalesce(event_type, ''), os_user, reason) on conflict do nothing;
  if not found then
    return false;
  end if;
  insert into {{.schema}}.audit (action, os_user, reason, event_type, event_ids) values ('pause', os_user, reason, event_type, '{}');
  return true;
end $$;

-- Ends the pause of one type, or that of the whole outbox if event_type is null. Other pauses remain. Returns false if there is no such
-- pause.
create function {{.schema}}.resume(event_type text, reason text, os_user text default null) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
  perform {{.schema}}.require_reason(reason);
  if event_type = '' then
    raise exception 'the event type is empty; for the whole outbox, give null' using errcode = 'invalid_parameter_value';
  end if;
  delete from {{.schema}}.pauses p where p.event_type = coalesce(resume.event_type, '');
  if not found then
    return false;
  end if;
  insert into {{.schema}}.audit (action, os_user, reason, event_type, event_ids) values ('resume', os_user, reason, event_type, '{}');
  perform {{.schema}}.wake_relays();
  return true;
end $$;

-- These functions run with the rights of the schema's owner, so only roles with an explicit GRANT may call them (docs/setup.md).
revoke execute on function {{.schema}}.redeliver, {{.schema}}.discard, {{.schema}}.pause, {{.schema}}.resume from public;

-- ==== Relays ====
--
-- The relay that works on this outbox (docs/design.md, "The owner"). The table has at most one row. It is unlogged, so it is empty after a
-- crash or a fail-over of PostgreSQL. That ends the owner's term, as it must, because its last claims and marks may be lost.
create unlogged table {{.schema}}.owner (
  is_only  boolean     not null default true primary key check (is_only),
  term     bigint      not null,
  instance text        not null,
  since    timestamptz not null default clock_timestamp()
);

-- The time by which the owner will show that it is alive, in milliseconds since 1970. It is a sequence, because changing it leaves no dead rows.
-- It is not unlogged, because PostgreSQL can lose such a sequence if a standby is promoted soon after its creation ("bad magic number").
create sequence {{.schema}}.heartbeat;

-- The id by which consumers tell outboxes apart (docs/consumers.md, "Events of several outboxes"). The first owner adds the row, so a template
-- has none, and a backup keeps it. A copy under another name gets its own. The key is a hash, because tools replace the name in dumps.
create table {{.schema}}.source (
  schema_hash text not null primary key,
  id          text not null default right(gen_random_uuid()::text, 12)
);

-- The latest report of each relay, written once a minute unless it is idle. `outbox-relay status` reads it here, because it can run on
-- another host than the relays.
create table {{.schema}}.relays (
  instance    text        not null primary key,
  reported_at timestamptz not null default clock_timestamp(),
  report      jsonb       not null
);

-- ==== Inbox ====
--
-- The inbox: the events that consumers have handled, so that an event that arrives twice has its effect only once. A consumer in any
-- language calls these functions in the transaction of the effect. The inbox can be in another database than the table events.

-- A row must be kept for as long as its event may arrive again. That is at least as long as each of these times:
--   - the relay's retention, because operators can send PUBLISHED events again
--   - the longest outage of the database, because the relay then sends the events again that it could not mark as PUBLISHED
--   - the time that a message may wait in a queue or in a dead-letter queue
create table {{.schema}}.inbox (
  consumer     text        not null,
  event_id     uuid        not null,
  processed_at timestamptz not null default now(),
  constraint inbox_pkey primary key (consumer, event_id)
) with (
  autovacuum_vacuum_insert_scale_factor = 0.05
);
create index inbox_processed_at on {{.schema}}.inbox (consumer, processed_at); -- used by prune_inbox
comment on table {{.schema}}.inbox is 'events that a consumer has handled; must be kept for longer than any event can be redelivered';

-- Returns true if the consumer has not handled the event yet, and records that it has. If the result is false, the consumer only has to
-- acknowledge the message. If another open transaction has called first_seen for the same event, the caller waits until that transaction
-- ends. If that transaction commits, and the caller's isolation level is above READ COMMITTED, the caller gets a serialization failure
-- (40001), and has to repeat its transaction.
create function {{.schema}}.first_seen(consumer text, event_id uuid) returns boolean
language sql volatile
as $$
  with new as (
    insert into {{.schema}}.inbox (consumer, event_id) values (first_seen.consumer, first_seen.event_id)
    on conflict do nothing
    returning 1)
  select exists (select from new)
$$;

-- The latest event of each aggregate that a consumer has handled, for consumers that drop an event if a later one was handled before.
create table {{.schema}}.inbox_sequences (
  consumer       text        not null,
  source         text        not null, -- the outbox, because each outbox has its own aggregates and its own sequence
  aggregate_type text        not null,
  aggregate_id   text        not null,
  sequence       bigint      not null,
  processed_at   timestamptz not null default now(),
  constraint inbox_sequences_pkey primary key (consumer, source, aggregate_type, aggregate_id)
) with (
  fillfactor = 80
);
create index inbox_sequences_processed_at on {{.schema}}.inbox_sequences (consumer, processed_at);
comment on table {{.schema}}.inbox_sequences is 'the x-outbox-sequence of the latest event of each aggregate that a consumer has handled';

-- Returns true if the consumer has handled no later event of the aggregate, and records this event as the latest. Other transactions that
-- call is_latest for the same aggregate wait until the caller's transaction has ended. source is the header x-outbox-source; null means ''.
create function {{.schema}}.is_latest(consumer text, source text, aggregate_type text, aggregate_id text, sequence bigint) returns boolean
language sql volatile
as $$
  with new as (
    insert into {{.schema}}.inbox_sequences as s (consumer, source, aggregate_type, aggregate_id, sequence)
    values (is_latest.consumer, coalesce(is_latest.source, ''), is_latest.aggregate_type, is_latest.aggregate_id, is_latest.sequence)
    on conflict on constraint inbox_sequences_pkey do update set sequence = excluded.sequence, processed_at = pg_catalog.now()
      where s.sequence operator(pg_catalog.<) excluded.sequence
    returning 1)
  select exists (select from new)
$$;

-- Each row counts how often a consumer has failed to handle an event. The row is deleted when the consumer succeeds or gives up.
create table {{.schema}}.inbox_failures (
  consumer   text        not null,
  event_id   uuid        not null,
  attempts   integer     not null default 1,
  failed_at  timestamptz not null default now(),
  last_error text        not null,
  constraint inbox_failures_pkey primary key (consumer, event_id)
);
comment on table {{.schema}}.inbox_failures is 'events that a consumer has failed to handle, until it succeeds or gives them up';

-- Counts a failed attempt, and returns the number of attempts so far. Call it in a new transaction, after the failed one was rolled back.
-- The count remains if the message moves to another queue, and if the consumer or RabbitMQ restarts.
create function {{.schema}}.count_failure(consumer text, event_id uuid, error text) returns integer
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  insert into {{.schema}}.inbox_failures as f (consumer, event_id, last_error)
  values (count_failure.consumer, count_failure.event_id, count_failure.error)
  on conflict on constraint inbox_failures_pkey
    do update set attempts = f.attempts + 1, failed_at = now(), last_error = excluded.last_error
  returning attempts
$$;

-- Attempts that have begun and not ended. A row stays if its process dies, so Go's inbox.Consumer can find events that kill the process.
create table {{.schema}}.inbox_attempts (
  consumer   text        not null,
  event_id   uuid        not null,
  process_id uuid        not null, -- random; identifies the process that makes the attempt
  crashes    integer     not null default 0, -- number of earlier attempts in a row that never ended
  began_at   timestamptz not null default now(),
  constraint inbox_attempts_pkey primary key (consumer, event_id)
);
comment on table {{.schema}}.inbox_attempts is 'attempts to handle a redelivered message that are running, or whose process has died';

-- Records that an attempt begins, and returns how many attempts before it have never ended. Commit before the attempt. If the event was
-- already handled, the function records nothing, and returns 0.
create function {{.schema}}.begin_attempt(consumer text, event_id uuid, process_id uuid) returns integer
language plpgsql volatile set search_path = pg_catalog, pg_temp
as $$
declare
  result integer := 0;
begin
  -- first_seen waits for a process that is still handling the event, so that its attempt is not taken for a crash.
  if {{.schema}}.first_seen(consumer, event_id) then
    delete from {{.schema}}.inbox i where i.consumer = begin_attempt.consumer and i.event_id = begin_attempt.event_id;
    insert into {{.schema}}.inbox_attempts as a (consumer, event_id, process_id) values (consumer, event_id, process_id)
    on conflict on constraint inbox_attempts_pkey do update
      set crashes = a.crashes + (a.process_id <> excluded.process_id)::integer, process_id = excluded.process_id, began_at = now()
    returning a.crashes into result;
  end if;
  return result;
end
$$;

-- Records that the process has survived an attempt.
create function {{.schema}}.end_attempt(consumer text, event_id uuid) returns void
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  delete from {{.schema}}.inbox_attempts a where a.consumer = end_attempt.consumer and a.event_id = end_attempt.event_id
$$;

create table {{.schema}}.inbox_ordered (consumer text not null primary key);
comment on table {{.schema}}.inbox_ordered is 'consumers that have received an event with an ordering key, and so keep their prefetch after a crash';

-- Records that the consumer receives events with ordering keys.
create function {{.schema}}.record_ordered(consumer text) returns void
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  insert into {{.schema}}.inbox_ordered values (record_ordered.consumer) on conflict do nothing
$$;

-- Returns the smallest prefetch that leaves room for one message beside the failing events. Returns null if the consumer has to keep its
-- usual prefetch, because all attempts of the last hour have ended, or because it receives events with ordering keys.
create function {{.schema}}.prefetch_after_crash(consumer text) returns bigint
language sql stable set search_path = pg_catalog, pg_temp
as $$
  select 1 + count(*) from {{.schema}}.inbox_failures f
  where f.consumer = prefetch_after_crash.consumer and f.failed_at > now() - interval '1 hour'
  having exists (select from {{.schema}}.inbox_attempts a
                 where a.consumer = prefetch_after_crash.consumer and a.began_at > now() - interval '1 hour')
     and not exists (select from {{.schema}}.inbox_ordered o where o.consumer = prefetch_after_crash.consumer)
$$;

-- Deletes the counts of failed attempts and of crashes, after the event was handled or given up.
create function {{.schema}}.forget_failures(consumer text, event_id uuid) returns void
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  delete from {{.schema}}.inbox_failures f
  where f.consumer = forget_failures.consumer and f.event_id = forget_failures.event_id;
  delete from {{.schema}}.inbox_attempts a
  where a.consumer = forget_failures.consumer and a.event_id = forget_failures.event_id
$$;

-- Deletes the consumer's rows that are older than the parameter older_than, and returns their number. It deletes at most at_most rows from
-- each table. Call it again until it returns 0, each time in a transaction of its own.
create function {{.schema}}.prune_inbox(consumer text, older_than interval default '30 days', at_most integer default 10000) returns bigint
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  with handled as (
    delete from {{.schema}}.inbox where ctid = any (array(
      select ctid from {{.schema}}.inbox i
      where i.consumer = prune_inbox.consumer and processed_at < now() - older_than order by processed_at limit at_most))
    returning 1),
  sequences as (
    delete from {{.schema}}.inbox_sequences where processed_at < now() - older_than and ctid = any (array(
      select ctid from {{.schema}}.inbox_sequences s
      where s.consumer = prune_inbox.consumer and processed_at < now() - older_than order by processed_at limit at_most))
    returning 1),
  failures as (
    delete from {{.schema}}.inbox_failures where failed_at < now() - older_than and ctid = any (array(
      select ctid from {{.schema}}.inbox_failures f where f.consumer = prune_inbox.consumer and failed_at < now() - older_than limit at_most))
    returning 1),
  attempts as (
    delete from {{.schema}}.inbox_attempts where began_at < now() - older_than and ctid = any (array(
      select ctid from {{.schema}}.inbox_attempts a where a.consumer = prune_inbox.consumer and began_at < now() - older_than limit at_most))
    returning 1)
  select (select count(*) from handled) + (select count(*) from sequences) + (select count(*) from failures) + (select count(*) from attempts)
$$;
