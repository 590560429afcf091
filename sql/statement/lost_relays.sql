-- Returns the names of the relays that have no session any more, although they were not told to stop. It leaves out those that another relay
-- has replaced, which means that the other has started after their last report. It also leaves out the relays for which it can't tell: older
-- ones, and those behind a pooler.
--   @max_report_age   in seconds; older reports are ignored
with reports as (
  select instance, reported_at, report->'state' as state from {{.schema}}.relays
  where reported_at > now() - make_interval(secs => @max_report_age::float8)
)
select instance
from reports r
where state @> '{"has_stopped": false, "may_use_pooler": false}'
  and not exists (select from pg_stat_activity
                  where datname = current_database()
                    and application_name in ({{.application_name_literal}} || instance, {{.shared_name_literal}} || instance))
  and reported_at > (select max(reported_at - make_interval(secs => (state->>'uptime_seconds')::float8)) from reports)
order by 1
