-- Returns whether a trigger fires in ordinary sessions, and its definition.
--   @trigger   the name of the trigger
select tgenabled in ('O', 'A') as enabled, replace(pg_get_triggerdef(oid), '"', '') as definition
from pg_trigger where tgrelid = {{.table_literal}}::regclass and tgname = @trigger::text
