{{- /* Whether the term @term goes on. If so, this also promises the next sign of life within @valid_for. */ -}}
(select setval({{.heartbeat_literal}}, (date_part('epoch', clock_timestamp() + @valid_for::interval) * 1000)::bigint)
 from {{.schema}}.owner where is_only and term = @term::bigint) is not null
