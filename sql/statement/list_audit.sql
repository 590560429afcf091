-- Lists the changes that operators have made, the newest first.
--   @before        only changes with a lower id; 0: all changes
--   @max_entries   maximum number of changes
--   @max_ids       maximum number of event ids for each change
-- Returns one row for each change (admin.AuditEntry).
select id, at, action, db_user, left(os_user, 1000) as os_user, left(reason, 1000) as reason, queue, event_type,
       cardinality(event_ids) as events, event_ids[1:@max_ids::int] as event_ids
from {{.schema}}.audit
where @before::bigint = 0 or id < @before
order by id desc
limit @max_entries
