-- Saves the report of a relay, and deletes reports that are more than a week old.
--   @relay    the relay's name
--   @report   the report, as JSON
-- Returns the other running relays whose settings are not exactly the same (scanner.OtherRelay).
with deleted as (
  delete from {{.schema}}.relays where reported_at < now() - interval '7 days' and instance <> @relay::text
), kept as (
  -- A relay can have the same name after a restart, as in a container. The report of the earlier run is then kept under another name,
  -- because its counts are still needed (recent_reports.sql). Its state is dropped, so that nobody looks for a relay with that name.
  insert into {{.schema}}.relays (instance, reported_at, report)
  select instance || ', run ' || coalesce(report->>'run', reported_at::text), reported_at, report - 'state' from {{.schema}}.relays
  where instance = @relay::text and report->'run' is distinct from @report::jsonb->'run' and {{template "has_counts.sql"}}
  on conflict do nothing
), saved as (
  insert into {{.schema}}.relays (instance, report) values (@relay::text, @report::jsonb)
  on conflict (instance) do update set reported_at = clock_timestamp(), report = excluded.report
), others as materialized (
  -- A running relay reports at least once an hour. Usually there is no row, so the sessions below are not read.
  select instance, report->'routing' as routing from {{.schema}}.relays
  where instance <> @relay::text and reported_at > now() - interval '2 hours'
    and report->'state'->'has_stopped' = 'false' and report->'routing' <> @report::jsonb->'routing'
)
select instance, routing from others
where array[{{.application_name_literal}} || instance, {{.shared_name_literal}} || instance]
      && array(select application_name from pg_stat_activity where datname = current_database())
order by instance
