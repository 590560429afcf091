-- Finds the outboxes to which writers have committed, also without a notification (docs/design.md, "The wake-up").
--   @counters   the oid of the sequence commits of each outbox
--   @known      for each of them: its last value that the caller has dealt with
-- Returns a row for each counter that has another value now, or one row with nulls if there is none (listener.commitsRow).
--
-- The order matters: first the notifier's lock, then the counters, then the commit locks. Each lock is released in the expression that takes
-- it, where PostgreSQL does not react to a cancellation or a timeout. So none stays in the session, which may be a pooler's.
with notifier as materialized (
  select not (pg_try_advisory_lock_shared(key) and pg_advisory_unlock_shared(key)) as has_notifier,
         set_config('lock_timeout', '20ms', true) -- for a locked counter
  from (select {{template "notifier_key.sql" .}} offset 0) k (key)
)
select has_notifier, counter, value,
       case when counter is not null then not (pg_try_advisory_lock({{.commit_class}}, counter::int) and pg_advisory_unlock({{.commit_class}}, counter::int))
       end as is_committing
from notifier
left join lateral (
  select counter, known, coalesce(pg_sequence_last_value(counter), 0) as value
  from unnest(@counters::oid[], @known::bigint[]) c (counter, known)
  where has_notifier is not null
  offset 0) read on value <> known
