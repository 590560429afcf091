{{- /* Whether an event is new, is not behind the frontier, and may be claimed. The statement needs ended.sql under the name "ended". */ -}}
waits_for = 'relay' and sequence >= (select least(@next_new::bigint, sequence) from ended) and {{template "is_claimable.sql"}}
