-- Calls the function redeliver, whose comment describes the parameters. Returns one row for each event (admin.Remark).
select event_id as id, done as changed, coalesce(remark, '') as error
from {{.schema}}.redeliver({{template "ids_with_status.sql" .}}, @reason::text, @rate::float8, @os_user::text, @queue::text, @bulk::boolean)
