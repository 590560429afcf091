{{- /* The columns by which the relay moves its frontier after a claim. scanner.summaryRow describes them. */ -}}
now(), pg_current_snapshot()::text as snapshot, age(pg_snapshot_xmax(pg_current_snapshot())::xid) as above_xmax,
coalesce(pg_sequence_last_value({{.sequence_literal}}), 0) as last_sequence, pg_relation_filenode({{.sequence_literal}}) as sequence_file
