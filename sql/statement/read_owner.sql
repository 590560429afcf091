-- Returns the owner and its heartbeat (scanner.Owner). The term is 0 if the outbox has no owner.
select coalesce(term, 0) as term, coalesce(instance, '') as instance, heartbeat,
       heartbeat / 1000.0::float8 - date_part('epoch', clock_timestamp()) as valid_for_seconds
from (select coalesce(pg_sequence_last_value({{.heartbeat_literal}}), 0) as heartbeat) h left join {{.schema}}.owner on is_only
