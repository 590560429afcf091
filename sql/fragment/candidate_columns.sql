{{- /* What a claim needs to know of an event before it locks it. bytes is how much of its contents the claim will read. */ -}}
ctid as tid, id, sequence, ordering_key, event_type, waits_for, takeovers,
case when @list_only::boolean then 0 else {{template "event_bytes.sql"}} end as bytes
