-- Returns how many events pruning would delete, and when the oldest of them was published or discarded.
--   @retention   how long events are kept, in seconds
select count(*) as count, {{template "shown_time.sql" "min(finished_at)"}} as oldest
from only {{.schema}}.events
where finished_at < now() - pg_catalog.make_interval(secs => @retention::float8)
