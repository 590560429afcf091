-- Calls the function pause, whose comment describes the parameters and the result.
select {{.schema}}.pause(@event_type::text, @reason::text, @os_user::text)
