{{- /* What a claim needs to know of an event before it locks it. bytes is the size of payload, headers and properties as they are sent.
       PostgreSQL knows the size of an uncompressed payload without reading it. A damaged one can't be measured. */ -}}
ctid as tid, id, sequence, ordering_key, event_type, waits_for, takeovers,
case when @list_only::boolean then 0 else
  case when pg_column_compression(payload) is null then coalesce(pg_column_size(payload), 0) else octet_length(payload::text) end::bigint
  + coalesce(octet_length(payload_bytes), 0) + coalesce(octet_length(headers::text), 0) + coalesce(octet_length(properties::text), 0)
end as bytes
