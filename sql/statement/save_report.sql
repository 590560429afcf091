-- Saves the report of a relay, and deletes reports that are more than a week old.
--   @relay    the relay's name
--   @report   the report, as JSON
with deleted as (
  delete from {{.schema}}.relays where reported_at < now() - interval '7 days' and instance <> @relay::text
)
insert into {{.schema}}.relays (instance, report) values (@relay::text, @report::jsonb)
on conflict (instance) do update set reported_at = clock_timestamp(), report = excluded.report
