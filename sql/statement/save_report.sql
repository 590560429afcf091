-- Saves the report of a relay, and deletes reports that are more than a week old.
--   @relay    the relay's name
--   @report   the report, as JSON
with deleted as (
  delete from {{.schema}}.relays where reported_at < now() - interval '7 days' and instance <> @relay::text
), kept as (
  -- A relay can have the same name after a restart, as in a container. The report of the earlier run is then kept under another name,
  -- because its counts are still needed (recent_reports.sql). Its state is dropped, so that nobody looks for a relay with that name.
  insert into {{.schema}}.relays (instance, reported_at, report)
  select instance || ', run ' || coalesce(report->>'run', reported_at::text), reported_at, report - 'state' from {{.schema}}.relays
  where instance = @relay::text and report->'run' is distinct from @report::jsonb->'run' and {{template "has_counts.sql"}}
  on conflict do nothing
)
insert into {{.schema}}.relays (instance, report) values (@relay::text, @report::jsonb)
on conflict (instance) do update set reported_at = clock_timestamp(), report = excluded.report
