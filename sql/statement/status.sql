-- Describes the events that wait.
--   @max_keys      maximum number of ordering keys to search (fragment/held_keys.sql)
--   @max_counted   maximum number of events to count that are never due
-- Returns one row (admin.Status).
with recursive {{template "held_keys.sql" .}}
select (select extract(epoch from available_at - clock_timestamp())::float8
        from only {{.schema}}.events
        where waits_for in ('time', 'destination') and available_at > '-infinity' and available_at < 'infinity' and status <> 'PUBLISHING'
        order by available_at limit 1) as next_due_seconds,
       (select version from {{.schema}}.schema_version) as schema_version,
       (select count(*)
        from (select from only {{.schema}}.events where waits_for in ('time', 'destination') and available_at = 'infinity'
              order by sequence limit @max_counted) never) as never_due,
       (select count(*) from held_keys where status = 'DEAD') as keys_held_by_dead,
       (select count(*) from held_keys where status = 'FAILED') as keys_held_by_failed
