-- Returns the owner's report, and those of the last day that have counted anything, also of relays that have ended (stats.SavedReport).
-- A relay that keeps crashing leaves very many. Those with missed notifications then come first, because the advice depends on them.
--   @owner         the name of the owner; empty if there is none
--   @max_reports   maximum number of reports to return
select instance = @owner::text as is_owner, extract(epoch from clock_timestamp() - reported_at)::float8 as age_seconds,
       case when reported_at > now() - interval '1 hour' then report else report - 'history' end as report
from {{.schema}}.relays
where instance = @owner::text or reported_at > now() - interval '24 hours' and {{template "has_counts.sql"}}
order by is_owner desc, report->'missed_notifications' > '0' desc nulls last, reported_at desc
limit @max_reports
