-- Calls the function correct, whose comment describes the parameters. Returns one row for each event (admin.Remark).
select event_id as id, done as changed, coalesce(remark, '') as error
from {{.schema}}.correct({{template "ids_with_status.sql" .}}, @reason::text, @exchange::text, @routing_key::text,
  @headers::text::jsonb, @properties::text::jsonb, @renamed_properties::text::jsonb, @os_user::text, @bulk::boolean)
