{{- /* The columns that claim_candidates.sql needs of each event. bytes is the size of payload and headers without compression. PostgreSQL
       knows the size of uncompressed values without reading them. Compressed ones have to be decompressed. */ -}}
ctid as tid, id, sequence, ordering_key, event_type, created_at, available_at,
         case when pg_column_compression(payload) is null then pg_column_size(payload) else octet_length(payload::text) end
         + case when pg_column_compression(headers) is null then coalesce(pg_column_size(headers), 0)
                else octet_length(headers::text) end as bytes
