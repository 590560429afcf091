-- Calls the function resume, whose comment describes the parameters and the result.
select {{.schema}}.resume(@event_type::text, @reason::text, @os_user::text)
