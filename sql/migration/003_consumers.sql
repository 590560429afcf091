-- Lets consumers record that an event waits for another service. The rules for functions of 001_schema.sql apply here, too.
--
-- This migration changes only the inbox. It grants nothing, and a function that is replaced keeps its privileges and its signature. So
-- older relays and consumers go on working.

-- For one consumer, an event is in the first of these states that applies:
--   handled    it has a row in inbox
--   given up   it has a row in inbox_failures with is_given_up
--   waiting    it has a row in inbox_failures with waiting_since
--   failing    it has another row in inbox_failures
alter table {{.schema}}.inbox_failures add column waiting_since timestamptz;
comment on column {{.schema}}.inbox_failures.waiting_since is 'since when each attempt has found another service unavailable; null after any other failure';

-- Finds the newest failures of each consumer and state, for `status` and the metrics. An event that never fails has no
-- row in this table, so the index costs it nothing. If consumer were its first column, PostgreSQL could prefer it to
-- the primary key while its statistics do not know the consumer, and read all its rows to find one event.
create index inbox_failures_by_state on {{.schema}}.inbox_failures (
  (case when is_given_up then 'given_up' when waiting_since is not null then 'waiting' else 'failing' end),
  consumer, failed_at);

-- Records that the event waits because another service is unavailable, and returns the seconds until the next attempt. Call it in a new
-- transaction, after the failed one was rolled back. It counts no failed attempt, so the event is not given up however long it waits.
--
-- The delay is as long as the event has waited so far, but between 1 and 20 s. Each delay is shortened at random by up to a half.
create function {{.schema}}.retry_when_available(consumer text, event_id uuid, error text) returns double precision
language plpgsql volatile set search_path = pg_catalog, pg_temp
as $$
declare
  waited interval;
begin
  insert into {{.schema}}.inbox_failures as f (consumer, event_id, last_error, attempts, waiting_since)
  values (consumer, event_id, left(coalesce(error, ''), 1000), 0, now())
  on conflict on constraint inbox_failures_pkey
    do update set attempts = case when f.is_given_up then 0 else f.attempts end, waiting_since = coalesce(f.waiting_since, now()),
                  failed_at = now(), last_error = excluded.last_error, is_given_up = false, queue = null
  returning now() - f.waiting_since into waited;
  perform {{.schema}}.end_attempt(consumer, event_id); -- so that begin_attempt does not take this attempt for a crash
  return least(greatest(extract(epoch from waited), 1), 20) * (1 - random() / 2);
end $$;

-- Records that the consumer has given the event up, so that operators can find it, and send it again. Call it before you reject the
-- message. If you publish the dead letter yourself, call it after RabbitMQ's confirm, and before you acknowledge the message. It may be called
-- twice, and without count_failure before it. queue is the queue that the message came from.
--
-- If the event arrives again, it has all its attempts again: the counts of failed attempts and of crashes begin anew.
create or replace function {{.schema}}.give_up(consumer text, event_id uuid, error text, queue text default null) returns void
language sql volatile set search_path = pg_catalog, pg_temp
as $$
  insert into {{.schema}}.inbox_failures (consumer, event_id, last_error, is_given_up, queue)
  values (give_up.consumer, give_up.event_id, left(coalesce(give_up.error, ''), 1000), true, nullif(give_up.queue, ''))
  on conflict on constraint inbox_failures_pkey
    do update set failed_at = now(), last_error = excluded.last_error, is_given_up = true, queue = excluded.queue, waiting_since = null;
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
                  failed_at = now(), last_error = excluded.last_error, is_given_up = false, queue = null, waiting_since = null
  returning attempts
$$;

-- The new function must belong to the owner of the others, also if a superuser runs this migration.
execute (
  select format('alter function %s owner to %s', added.oid::regprocedure, existing.proowner::regrole)
  from pg_proc existing join pg_proc added using (pronamespace) join pg_namespace n on n.oid = pronamespace
  where nspname = {{.schema_literal}} and existing.proname = 'notify_relays' and added.proname = 'retry_when_available');

-- This comes last, so that the view is not locked while the index is built. Relays and commands read it.
create or replace view {{.schema}}.schema_version as select 3 as version, 1 as oldest_relay;
