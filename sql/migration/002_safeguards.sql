-- Replaces some definitions of 001_schema.sql, whose rules for functions apply here, too. README.md in this folder lists them.
--
-- This migration neither rewrites nor scans the table events. It grants nothing, and a function that is replaced keeps its privileges and
-- its signature. So relays that know only version 1 go on working.

create or replace view {{.schema}}.schema_version as select 2 as version, 1 as oldest_relay;

-- ==== Events that a consumer has given up ====
--
-- For one consumer, an event is in the first of these states that applies:
--   handled    it has a row in inbox
--   given up   it has a row in inbox_failures with is_given_up
--   failing    it has another row in inbox_failures
-- So an event that was given up, sent again and then handled needs no further write. Its row in inbox_failures stays until prune_inbox
-- deletes it. Giving up has no table of its own, so that consumers need no new privilege for a table, and prune_inbox stays as it is.
alter table {{.schema}}.inbox_failures
  add column is_given_up boolean not null default false,
  add column queue       text;
comment on table {{.schema}}.inbox_failures is 'events that a consumer is failing to handle, or has given up; a row does not count if the table inbox has the event, too';
comment on column {{.schema}}.inbox_failures.failed_at is 'when the last attempt failed, or when the event was given up';
comment on column {{.schema}}.inbox_failures.queue is 'the queue that the event came from, if it is given up and the consumer has named one';

-- Records that the consumer has given the event up, so that operators can find it, and send it again. Call it before you reject the
-- message. If you publish the dead letter yourself, call it after RabbitMQ's confirm, and before you acknowledge the message. It may be called
-- twice, and without count_failure before it. queue is the queue that the message came from.
--
-- If the event arrives again, it has all its attempts again: the counts of failed attempts and of crashes begin anew.
create function {{.schema}}.give_up(consumer text, event_id uuid, error text, queue text default null) returns void
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  insert into {{.schema}}.inbox_failures (consumer, event_id, last_error, is_given_up, queue)
  values (give_up.consumer, give_up.event_id, left(coalesce(give_up.error, ''), 1000), true, nullif(give_up.queue, ''))
  on conflict on constraint inbox_failures_pkey
    do update set failed_at = now(), last_error = excluded.last_error, is_given_up = true, queue = excluded.queue;
  delete from {{.schema}}.inbox_attempts a
  where a.consumer = give_up.consumer and a.event_id = give_up.event_id
$$;

-- Counts a failed attempt, and returns the number of attempts so far. Call it in a new transaction, after the failed one was rolled back.
-- The count remains if the message moves to another queue, and if the consumer or RabbitMQ restarts. It begins anew after give_up. The first
-- 1,000 characters of error are kept.
create or replace function {{.schema}}.count_failure(consumer text, event_id uuid, error text) returns integer
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  insert into {{.schema}}.inbox_failures as f (consumer, event_id, last_error)
  values (count_failure.consumer, count_failure.event_id, left(coalesce(count_failure.error, ''), 1000))
  on conflict on constraint inbox_failures_pkey
    do update set attempts = case when f.is_given_up then 1 else f.attempts + 1 end,
                  failed_at = now(), last_error = excluded.last_error, is_given_up = false, queue = null
  returning attempts
$$;

-- Counts a failed attempt, and returns the seconds to wait before the next one. Call it in a new transaction, after the failed one was rolled
-- back. The delay is 1 s after the first failure, and doubles up to 5 minutes. Each delay is shortened at random by up to a half.
--
-- After max_attempts failures it calls give_up, and returns null. Then reject the message, so that it goes to the queue's dead-letter
-- exchange, and go on with the next event of its ordering key. Set max_attempts to 1 if a retry can't help; with null the event is never
-- given up. queue is the queue that the message came from.
create function {{.schema}}.retry_or_give_up(consumer text, event_id uuid, error text, queue text default null, max_attempts integer default 10)
returns double precision
language plpgsql volatile set search_path = pg_catalog, pg_temp
as $$
declare
  failures integer := {{.schema}}.count_failure(consumer, event_id, error);
begin
  if failures >= max_attempts then
    perform {{.schema}}.give_up(consumer, event_id, error, queue);
    return null;
  end if;
  perform {{.schema}}.end_attempt(consumer, event_id); -- so that begin_attempt does not take this attempt for a crash
  return least(2 ^ least(failures - 1, 9), 300) * (1 - random() / 2);
end $$;

-- Returns the smallest prefetch that leaves room for one message beside the failing events. Returns null if the consumer has to keep its
-- usual prefetch, because all attempts of the last hour have ended, or because it receives events with ordering keys.
create or replace function {{.schema}}.prefetch_after_crash(consumer text) returns bigint
language sql stable set search_path = pg_catalog, pg_temp
as $$
  select 1 + count(*) from {{.schema}}.inbox_failures f
  where f.consumer = prefetch_after_crash.consumer and f.failed_at > now() - interval '1 hour' and not f.is_given_up
  having exists (select from {{.schema}}.inbox_attempts a
                 where a.consumer = prefetch_after_crash.consumer and a.began_at > now() - interval '1 hour')
     and not exists (select from {{.schema}}.inbox_ordered o where o.consumer = prefetch_after_crash.consumer)
$$;

-- ==== Functions that run as the owner ====
--
-- A body in quotes looks up its names whenever it runs. After a rename, somebody else may create a schema with the old name, and the body
-- would then run that role's triggers and functions with the rights of the owner. A check at the start of the body can't prevent this,
-- because the rename may come while the function waits for a lock.
--
-- So there is one more rule: a SECURITY DEFINER function has a body between BEGIN ATOMIC and END. PostgreSQL looks up the names in such a
-- body once, when the function is created, and from then on the body follows its objects through renames and dumps. This has two effects:
--   - The function is created with EXECUTE, because a DO block before PostgreSQL 14.11 and 15.6 ends a statement at the first semicolon.
--   - Its statements are planned without the values of the parameters, as if an array had ten elements. So they must not join two lists of
--     ids, because that would be a nested loop. They look up each id in the primary key, or use IN (subquery), which builds a hash table.
-- The only exception is notify_relays, because a trigger can't have such a body.

-- Fails if the outbox was renamed or copied, and migrate has not repaired it yet. own_table is the table events of the calling function.
-- The name in this body is only compared with it, because it may be the old one.
create function {{.schema}}.require_own_name(own_table regclass) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
  if own_table is distinct from to_regclass({{.table_literal}}) then
    raise exception 'the schema of % was copied or renamed: run `outbox-relay migrate` for it', own_table;
  end if;
end $$;

-- Fails with message if is_valid is false. Null counts as valid, as in a constraint.
create function {{.schema}}.require_valid(is_valid boolean, message text) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
  if not is_valid then
    raise exception '%', message using errcode = 'invalid_parameter_value';
  end if;
end $$;

-- Another role than the owner, such as a superuser, may run this migration. The owner must still be able to call and repair the new functions.
execute (
  select string_agg(format('alter function %s owner to %s', added.oid::regprocedure, existing.proowner::regrole), '; ')
  from pg_proc existing join pg_proc added using (pronamespace) join pg_namespace n on n.oid = pronamespace
  where nspname = {{.schema_literal}} and existing.proname = 'notify_relays'
    and added.proname in ('give_up', 'retry_or_give_up', 'require_own_name', 'require_valid'));

-- Wakes the relays at the commit of a transaction that has inserted events (docs/design.md, "The wake-up"). Transactions that notify commit
-- one at a time, so only the one that gets the notifier's lock does. The others are found by the check that follows its notification.
-- listener/notifier.pml shows why each step is needed, and in this order.
--
-- It is SECURITY DEFINER, because the role at the commit may have no privilege for the schema. It ignores all errors, because a wake-up is
-- not worth a failed commit, and some drivers would not even report that. The scan then finds the events.
--
-- After a rename or a copy it does nothing, because the sequence with the old name may be another outbox's. The only thing that it uses by
-- name is that sequence, which can't contain code.
create or replace function {{.schema}}.notify_relays() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set lock_timeout = '50ms'
as $$
declare
  has_commit_lock boolean;
  number bigint;
  key bigint;
begin
  if tg_relid <> {{.table_literal}}::regclass -- renamed or copied
     or not nullif(current_setting('outbox_relay.notify', true), '')::boolean then -- off, for example for two-phase commit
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

-- Cancels a scheduled event in the caller's transaction. The result is one of these:
--   cancelled   the event is DISCARDED, and was never sent; also if it had been cancelled or discarded in time before
--   too late    its time has come, or it was claimed or redelivered before
--   unknown     there is no such event
--
-- The status alone does not prove that an event was never sent, because a crash of PostgreSQL can lose a claim. But relays send no event
-- before its time, and none that is locked. So cancel reads the clock after it has locked the row.
--
-- It adds no row to the table audit, because producers may call it as often as they insert. The event's timeline names the caller.
execute $$ create or replace function {{.schema}}.cancel(id uuid) returns text
language sql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  with locked as materialized (
    -- Other events are not locked, because relays would have to leave them alone until the caller's transaction ends.
    select e.available_at from only {{.schema}}.events e
    where e.id = cancel.id and e.status = 'PENDING' and e.claimed_at is null and e.redeliveries = 0
      and e.available_at <> e.created_at and e.available_at > clock_timestamp()
    for no key update
  ), times as materialized (
    select l.available_at as due, clock_timestamp() as locked_at from locked l
  )
  update only {{.schema}}.events e
  set status = 'DISCARDED', waits_for = 'nothing', waits_on = null, holds_key = false, finished_at = t.locked_at,
      timeline = {{.schema}}.extend_timeline(e.timeline, jsonb_build_object(
        'at', t.locked_at, 'outcome', 'discarded', 'by', session_user, 'text', 'cancelled by its producer'))
  from times t
  where e.id = cancel.id and t.locked_at < t.due;
  select coalesce((
    select case when e.status = 'DISCARDED' and e.claimed_at is null and e.redeliveries = 0
                  and e.available_at <> e.created_at and e.available_at > e.finished_at then 'cancelled' else 'too late' end
    from only {{.schema}}.events e where e.id = cancel.id), 'unknown');
end $$;

-- Sends events again, with the same ids, in the order of the parameter ids. The parameter rate is the number of events to send a second; if
-- it is null, all are sent at once. If queue is not null, only the queue with this name gets the events. The number of attempts starts at 0
-- again. This works for events that are PUBLISHED, FAILED or DEAD, for those that wait for their destination, and for those that a producer
-- has scheduled for 'infinity'. Returns one row for each event: whether it will be sent, and if not, why.
execute $$ create or replace function {{.schema}}.redeliver(
  ids     uuid[],
  reason  text,
  rate    float8 default null,
  os_user text   default null,
  queue   text   default null,
  bulk    boolean default false -- whether the events give way to live ones even if there are at most 100
) returns table (event_id uuid, done boolean, remark text)
language sql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  select {{.schema}}.require_reason(reason);
  select {{.schema}}.require_valid(rate > 0, 'the rate must be above 0 events a second'::text);
  select {{.schema}}.require_valid(octet_length(queue) between 1 and 255, 'the name of a queue has 1 to 255 bytes; for all queues, give null'::text);
  select {{.schema}}.wake_relays();
  select pg_current_xact_id(); -- before the clock is read (docs/design.md, "The frontier")
  with clock as materialized (
    select clock_timestamp() as began
  ), given as materialized (
    select g.id, min(g.position) as position from unnest(ids) with ordinality as g (id, position) group by g.id
  ), changeable as materialized (
    select g.id, g.position from given g
    where exists (
      select from only {{.schema}}.events e
      where e.id = g.id
        and (e.status in ('PUBLISHED', 'FAILED', 'DEAD') or e.status = 'PENDING' and (e.waits_for = 'destination' or e.available_at = 'infinity'))
      for update skip locked) -- so that this function does not wait for a relay
  ), scheduled as (
    select c.id, (select began from clock) + make_interval(secs => coalesce((row_number() over (order by c.position) - 1) / rate, 0)) as due
    from changeable c
  ), changed as (
    update only {{.schema}}.events e
    set status = 'PENDING', waits_on = null,
        -- In a subquery, because an array that comes from a table would otherwise be decompressed again for each event.
        waits_for = case when redeliver.bulk or (select cardinality(ids)) > 100 then 'capacity' else 'time' end,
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
  ), answers as materialized (
    select g.id, g.position, coalesce(g.id in (select c.id from changed c), false) as is_done from given g
  )
  select a.id, a.is_done,
         case when a.is_done then null
              when e.id is null then 'there is no such event'
              when e.waits_for = 'key' then 'it waits for an earlier event with the same ordering key, and will be sent after that one'
              when e.status = 'PENDING' then 'it is PENDING: it will be sent by itself'
              when e.status = 'PUBLISHING' then 'it is PUBLISHING: a relay is sending it, wait for the outcome'
              when e.status = 'DISCARDED' then 'it is DISCARDED, and that is final'
              else 'a relay is working on it at this moment: try again' end as remark
  from answers a left join only {{.schema}}.events e on e.id = a.id
  order by a.position;
end $$;

-- Discards events, so that they are never sent. This works for events that are PENDING, FAILED or DEAD. Returns one row for each event:
-- whether it was discarded, and if not, why. The relay then sends the events that waited only for them.
execute $$ create or replace function {{.schema}}.discard(
  ids     uuid[],
  reason  text,
  os_user text default null
) returns table (event_id uuid, done boolean, remark text)
language sql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  select {{.schema}}.require_reason(reason);
  select {{.schema}}.wake_relays();
  with given as materialized (
    select g.id, min(g.position) as position from unnest(ids) with ordinality as g (id, position) group by g.id
  ), changeable as materialized (
    select g.id from given g
    where exists (select from only {{.schema}}.events e where e.id = g.id and e.status in ('PENDING', 'FAILED', 'DEAD') for update skip locked)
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
  ), answers as materialized (
    select g.id, g.position, coalesce(g.id in (select c.id from changed c), false) as is_done from given g
  )
  select a.id, a.is_done,
         case when a.is_done then null
              when e.id is null then 'there is no such event'
              when e.status = 'PUBLISHING' then 'it is PUBLISHING: a relay is sending it, wait for the outcome'
              when e.status = 'PUBLISHED' then 'it is PUBLISHED: RabbitMQ has it'
              when e.status = 'DISCARDED' then 'it is DISCARDED already'
              else 'a relay is working on it at this moment: try again' end as remark
  from answers a left join only {{.schema}}.events e on e.id = a.id
  order by a.position;
end $$;

-- Pauses the events of one type, or the whole outbox if event_type is null. Claims that begin after the commit obey the pause. Returns
-- false if this pause exists already.
execute $$ create or replace function {{.schema}}.pause(event_type text, reason text, os_user text default null) returns boolean
language sql security definer set search_path = pg_catalog, pg_temp
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  select {{.schema}}.require_reason(reason);
  select {{.schema}}.require_valid(event_type <> '', 'the event type is empty; for the whole outbox, give null'::text);
  with added as (
    insert into {{.schema}}.pauses (event_type, os_user, reason) values (coalesce(pause.event_type, ''), pause.os_user, pause.reason)
    on conflict do nothing
    returning true as is_added
  ), audited as (
    insert into {{.schema}}.audit (action, os_user, reason, event_type, event_ids)
    select 'pause', pause.os_user, pause.reason, pause.event_type, '{}'::uuid[] from added
  )
  select exists (select from added);
end $$;

-- Ends the pause of one type, or that of the whole outbox if event_type is null. Other pauses remain. Returns false if there is no such
-- pause.
execute $$ create or replace function {{.schema}}.resume(event_type text, reason text, os_user text default null) returns boolean
language sql security definer set search_path = pg_catalog, pg_temp
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  select {{.schema}}.require_reason(reason);
  select {{.schema}}.require_valid(event_type <> '', 'the event type is empty; for the whole outbox, give null'::text);
  with removed as (
    delete from {{.schema}}.pauses p where p.event_type = coalesce(resume.event_type, '')
    returning {{.schema}}.wake_relays()
  ), audited as (
    insert into {{.schema}}.audit (action, os_user, reason, event_type, event_ids)
    select 'resume', resume.os_user, resume.reason, resume.event_type, '{}'::uuid[] from removed
  )
  select exists (select from removed);
end $$;

-- ==== Correcting events ====
--
-- An event that is inserted in place of a wrong one would come after the later events of its ordering key. So operators correct the row.

alter table {{.schema}}.audit
  drop constraint if exists audit_action_check,
  add constraint audit_action_check check (action in ('redeliver', 'discard', 'pause', 'resume', 'correct')),
  add column correction jsonb,
  add column old_values json; -- not jsonb, for the same reason as the headers of events
comment on column {{.schema}}.audit.correction is 'the parameters of the function correct that say what to change; null for other actions';
comment on column {{.schema}}.audit.old_values is 'an array with an object for each corrected event: its id, and the changed values as they were before, each cut off after 1000 characters';

-- Returns a JSON object with changed members, or null if no member is left. Anything else than an object counts as an empty one.
--   new_names   the new name for each old name; a renamed member replaces one that has this name already
--   members     the members to set after that; JSON's null removes a member
-- The other values keep their text, so their numbers keep their digits.
create function {{.schema}}.patch_object(object json, new_names jsonb, members jsonb) returns json
language sql stable parallel safe set search_path = pg_catalog, pg_temp
as $$
  select json_object_agg(name, value) filter (where not is_removed)
  from (
    select distinct on (name) name, value, is_removed
    from (
      select key as name, value::json as value, value = 'null' as is_removed, 1 as priority, 0 as position
      from jsonb_each(members)
      union all
      select coalesce(new_names->>key, key), value, false, case when new_names->>key is not null then 2 else 3 end, ordinality
      from json_each(case when json_typeof(object) = 'object' then object end) with ordinality
    ) candidates
    order by name, priority, position desc -- if the object has a name twice, the last one counts, as it does for the relay
  ) chosen
$$;

-- Returns the members of a JSON object that have the given names, for the audit, or null if there are none. A value whose JSON text has more
-- than 1000 characters becomes a string with the first 1000. Anything else than an object is returned as such a string, too, because
-- patch_object replaces all of it.
create function {{.schema}}.pick_members(object json, names text[]) returns json
language sql stable parallel safe set search_path = pg_catalog, pg_temp
as $$
  select case when json_typeof(object) <> 'object' then to_json(left(object::text, 1000))
              else json_object_agg(name, case when length(value::text) > 1000 then to_json(left(value::text, 1000)) else value end order by name collate "C") end
  from (select name, object -> name as value from unnest(names) as name group by name offset 0) members
  where value is not null
$$;

-- Changes the messages of FAILED and DEAD events, and sends them again, with the same ids. The number of attempts starts at 0 again. It also
-- changes held events, because those behind a wrong event often have the same fault. They go on waiting for their turn.
--   exchange, routing_key   the new values
--   headers, properties     objects with the members to set; JSON's null removes a member, and all others stay
--   renamed_properties      an object with the new name for each old name, for properties whose values differ from event to event
-- A parameter that is null changes nothing. Returns one row for each event: whether it was corrected, and if not, why.
--
-- The order is safe, because sequence and holds_key stay as they are: an event that has held its key goes on holding it until it is
-- published.
--
-- If a relay has sent the event before the correction, the outcome of that attempt can't change the corrected row:
--   - The function leaves an event alone that is claimed, or that a claim or a mark has locked.
--   - A claim that has found the old row, but not locked it yet, skips the event, and reads it again.
--   - If somebody has made an event FAILED or DEAD by hand while it was in flight, the function ends its claim, as redeliver does.
execute $$ create function {{.schema}}.correct(
  ids                uuid[],
  reason             text,
  exchange           text    default null,
  routing_key        text    default null,
  headers            jsonb   default null,
  properties         jsonb   default null,
  renamed_properties jsonb   default null,
  os_user            text    default null,
  bulk               boolean default false -- whether the events give way to live ones even if there are at most 100
) returns table (event_id uuid, done boolean, remark text)
language sql security definer set search_path = pg_catalog, pg_temp set enable_bitmapscan = off set jit = off
begin atomic
  select {{.schema}}.require_own_name({{.table_literal}}::regclass);
  select {{.schema}}.require_reason(reason);
  select {{.schema}}.require_valid(num_nonnulls(exchange, routing_key, headers, properties, renamed_properties) > 0,
    'say what to correct: exchange, routing_key, headers, properties or renamed_properties'::text);
  select {{.schema}}.require_valid(octet_length(exchange) <= 255 and octet_length(routing_key) <= 255,
    'an exchange and a routing key have at most 255 bytes'::text);
  select {{.schema}}.require_valid(
    jsonb_typeof(headers) = 'object' and jsonb_typeof(properties) = 'object' and jsonb_typeof(renamed_properties) = 'object',
    'headers, properties and renamed_properties must be JSON objects'::text);
  select {{.schema}}.wake_relays();
  select pg_current_xact_id(); -- before the clock is read (docs/design.md, "The frontier")
  with clock as materialized (
    select clock_timestamp() as began
  ), given as materialized (
    select g.id, min(g.position) as position from unnest(ids) with ordinality as g (id, position) group by g.id
  ), locked as materialized (
    select e.* from given g cross join lateral (
      select e.id, e.status, e.exchange, e.routing_key, e.headers, e.properties, e.timeline from only {{.schema}}.events e
      where e.id = g.id and (e.status in ('FAILED', 'DEAD') or e.status = 'PENDING' and e.waits_for = 'key' and e.claim_expires_at is null)
      for update skip locked) e -- so that this function does not wait for a relay
  ), corrected as materialized (
    select l.id, l.status = 'PENDING' as is_held,
           coalesce(correct.exchange, l.exchange) as exchange,
           coalesce(correct.routing_key, l.routing_key) as routing_key,
           case when correct.headers is null then l.headers::json
                else {{.schema}}.patch_object(l.headers::json, null::jsonb, correct.headers) end as headers,
           case when correct.properties is null and correct.renamed_properties is null then l.properties
                else {{.schema}}.patch_object(l.properties, correct.renamed_properties, correct.properties) end as properties,
           {{.schema}}.extend_timeline(l.timeline, jsonb_build_object(
             'at', clock_timestamp(), 'outcome', 'corrected', 'by', session_user, 'os_user', os_user, 'text', reason)) as timeline
    from locked l
  ), still_held as (
    update only {{.schema}}.events e
    set exchange = c.exchange, routing_key = c.routing_key, headers = c.headers, properties = c.properties, timeline = c.timeline
    from corrected c
    where e.id = c.id and c.is_held
  ), sent_again as (
    update only {{.schema}}.events e
    set exchange = c.exchange, routing_key = c.routing_key, headers = c.headers, properties = c.properties, timeline = c.timeline,
        -- The rest is as in redeliver. But an event that was redelivered to only one queue still goes only there.
        status = 'PENDING', waits_on = null,
        waits_for = case when correct.bulk or (select cardinality(ids)) > 100 then 'capacity' else 'time' end,
        attempts = 0, takeovers = 0, redeliveries = e.redeliveries + 1,
        available_at = (select began from clock), due_at = (select began from clock),
        held_at = null, claimed_at = null, wake = null, claim_id = null, claim_expires_at = null
    from corrected c
    where e.id = c.id and not c.is_held
  ), changed_names as materialized (
    select array(select jsonb_object_keys(correct.headers)) as headers,
           array(select jsonb_object_keys(correct.properties)
                 union all
                 select unnest(array[r.key, r.value]) from jsonb_each_text(correct.renamed_properties) r) as properties
  ), audited as ( -- only the changed members, because headers can be large or secret, and the audit outlasts the retention
    insert into {{.schema}}.audit (action, os_user, reason, event_ids, correction, old_values)
    select 'correct', correct.os_user, correct.reason, array_agg(l.id),
           jsonb_build_object('exchange', correct.exchange, 'routing_key', correct.routing_key, 'headers', correct.headers,
                              'properties', correct.properties, 'renamed_properties', correct.renamed_properties),
           json_agg((
             select json_object_agg(v.name, v.value)
             from (values ('id', to_json(l.id), true),
                          ('exchange', to_json(l.exchange), correct.exchange is not null),
                          ('routing_key', to_json(l.routing_key), correct.routing_key is not null),
                          ('headers', {{.schema}}.pick_members(l.headers::json, n.headers), correct.headers is not null),
                          ('properties', {{.schema}}.pick_members(l.properties, n.properties),
                           correct.properties is not null or correct.renamed_properties is not null)
                  ) v (name, value, is_changed)
             where v.is_changed))
    from locked l cross join changed_names n having count(*) > 0
  ), answers as materialized (
    select g.id, g.position, coalesce(g.id in (select l.id from locked l), false) as is_done from given g
  )
  select a.id, a.is_done,
         case when a.is_done then null
              when e.id is null then 'there is no such event'
              when e.status = 'PENDING' and e.waits_for <> 'key' then 'it is PENDING, but not held: wait for the outcome'
              when e.status = 'PUBLISHING' then 'it is PUBLISHING: a relay is sending it, wait for the outcome'
              when e.status = 'PUBLISHED' then 'it is PUBLISHED: RabbitMQ has it'
              when e.status = 'DISCARDED' then 'it is DISCARDED, and that is final'
              else 'a relay is working on it at this moment: try again' end as remark
  from answers a left join only {{.schema}}.events e on e.id = a.id
  order by a.position;
end $$;
revoke execute on function {{.schema}}.correct from public;

-- The function must run with the rights of the owner, and not with those of a superuser who runs this migration.
execute (
  select string_agg(format('alter function %s owner to %s', added.oid::regprocedure, existing.proowner::regrole), '; ')
  from pg_proc existing join pg_proc added using (pronamespace) join pg_namespace n on n.oid = pronamespace
  where nspname = {{.schema_literal}} and existing.proname = 'notify_relays' and added.proname in ('patch_object', 'pick_members', 'correct'));
