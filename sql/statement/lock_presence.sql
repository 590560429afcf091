-- Takes the presence lock of a relay until the session ends. It never waits, because nobody takes this lock exclusively.
--   @relay_number   the relay
-- Returns the time, and whether no other session held the lock.
with before as materialized (select @relay_number::int not in ({{template "connected_relays.sql" .}}) as was_absent)
select clock_timestamp(), was_absent, pg_advisory_lock_shared({{.presence}}, @relay_number::int) from before
