-- Calls the function discard. Returns one row for each event (admin.Remark).
select event_id as id, done as changed, coalesce(remark, '') as error
from {{.schema}}.discard({{template "ids_with_status.sql" .}}, @reason::text, @os_user::text)
