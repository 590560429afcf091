{{- /* The columns that claim_candidates.sql needs of each event. bytes is the size of payload, headers and properties without compression.
       PostgreSQL knows the size of a bytea and of uncompressed JSON without reading them. Compressed JSON has to be decompressed. */ -}}
ctid as tid, id, sequence, ordering_key, event_type, created_at, available_at,
         case when pg_column_compression(payload) is null then coalesce(pg_column_size(payload), 0) else octet_length(payload::text) end
         + case when pg_column_compression(headers) is null then coalesce(pg_column_size(headers), 0)
                else octet_length(headers::text) end
         + coalesce(octet_length(payload_bytes), 0) + coalesce(octet_length(properties::text), 0) as bytes
