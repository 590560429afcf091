-- Returns the relays that are connected to this database for this schema. The application_name of their sessions ends with the relay's
-- name. A relay of many outboxes counts once it has saved a report in this one. There is one row for each (admin.ConnectedRelay).
select c.name, c.since as connected_at, c.sessions, c.role,
       extract(epoch from clock_timestamp() - c.since)::float8 as connected_seconds,
       extract(epoch from clock_timestamp() - c.active_at)::float8 as idle_seconds,
       extract(epoch from clock_timestamp() - r.reported_at)::float8 as report_age_seconds, r.report
from (select substr(application_name, length({{.application_name_literal}}) + 1) as name, min(backend_start) as since, count(*) as sessions,
             max(coalesce(state_change, backend_start)) filter (where state is distinct from 'disabled') as active_at,
             coalesce(min(usename), '')::text as role, bool_or(starts_with(application_name, {{.application_name_literal}})) as names_schema
      from pg_stat_activity
      where datname = current_database()
        and (starts_with(application_name, {{.application_name_literal}}) or starts_with(application_name, {{.shared_name_literal}}))
      group by 1) c
left join {{.schema}}.relays r on r.instance = c.name
where (c.names_schema or r.instance is not null)
  and r.report->'state'->'has_stopped' is distinct from 'true' -- a pooler keeps the name of its last client for minutes
order by 1
