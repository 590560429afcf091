-- Describes the events that wait.
--   @max_keys      maximum number of ordering keys to search (fragment/held_keys.sql)
--   @max_counted   maximum number of events to count that are never due
-- Returns one row (admin.Status).
with recursive {{template "held_keys.sql" .}}
select (select extract(epoch from min(available_at) - clock_timestamp())::float8
        -- Bulk that is due is left out, because it is not late.
        from (values ('claim', '-infinity'), ('time', '-infinity'), ('schedule', '-infinity'),
                     ('destination', '-infinity'), ('capacity', statement_timestamp())) l (lane, after)
        cross join lateral (
          select available_at from only {{.schema}}.events
          where waits_for = lane and waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity')
            and available_at > after and available_at < 'infinity' and status <> 'PUBLISHING'
          order by available_at limit 1) next) as next_due_seconds,
       (select version from {{.schema}}.schema_version) as schema_version,
       (select count(*)
        from (select from only {{.schema}}.events where waits_for in ('schedule', 'capacity') and available_at = 'infinity'
              order by waits_for, sequence limit @max_counted) never) as never_due,
       (select count(*) from held_keys where status = 'DEAD') as keys_held_by_dead,
       (select count(*) from held_keys where status = 'FAILED') as keys_held_by_failed
