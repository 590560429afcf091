{{- /* The size of an event's payload, headers and properties as they are sent. PostgreSQL knows the size of an uncompressed payload without
       reading it. For a damaged payload this raises an error. */ -}}
(case when pg_column_compression(payload) is null then coalesce(pg_column_size(payload), 0) else octet_length(payload::text) end::bigint
 + coalesce(octet_length(payload_bytes), 0) + coalesce(octet_length(headers::text), 0) + coalesce(octet_length(properties::text), 0))
