-- Returns one row that says which of two statements the current role may execute in @schema:
--   may_count   count_consumer_events.sql
--   may_list    list_consumer_failures.sql
-- Callers ask first, because each statement that is denied adds an error to PostgreSQL's log.
select coalesce(bool_and(is_granted) filter (where attname not in ('last_error', 'queue', 'attempts')), false) as may_count,
       coalesce(bool_and(is_granted), false) as may_list
from pg_class c
join pg_attribute a on a.attrelid = c.oid
cross join has_column_privilege(c.oid, a.attnum, 'select') is_granted
where c.relnamespace = (select oid from pg_namespace where nspname = @schema::text)
  and c.relname in ('inbox', 'inbox_failures')
  and attname in ('consumer', 'event_id', 'failed_at', 'is_given_up', 'waiting_since', 'last_error', 'queue', 'attempts')
