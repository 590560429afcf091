-- Returns the settings that decide where events go (admin.reportedRouting): those that the owner has reported, or else the latest that any
-- relay has. There is no row if no relay has reported any.
--   @owner   name of the relay that owns the outbox; empty if none is known
select instance as relay, instance = @owner::text as is_owner, reported_at, report->'routing' as routing
from {{.schema}}.relays
where jsonb_typeof(report->'routing') = 'object'
order by is_owner desc, reported_at desc
limit 1
