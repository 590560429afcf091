-- Counts the DEAD events, for the log. Returns one row (scanner.DeadEvents) that describes the first of them, or none if there are none.
--   @max_counted   maximum number of events to count
select (select count(*) from (select from only {{.schema}}.events where waits_for = 'operator' and published_at is null
                              order by waits_on, sequence limit @max_counted::int) counted) as events,
       id as event_id, event_type, coalesce(left(last_error, 500), '') as last_error
from only {{.schema}}.events where waits_for = 'operator' and published_at is null order by waits_on, sequence limit 1
