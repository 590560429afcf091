-- Writes a heartbeat of the term @term that expires after @valid_for (docs/ownership.md). Returns no row if the term is over.
select setval({{.heartbeat_literal}}, (date_part('epoch', clock_timestamp() + @valid_for::interval) * 1000)::bigint)
from {{.schema}}.owner where is_only and term = @term::bigint
