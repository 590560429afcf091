{{- /* The state of the row f of inbox_failures. This must be the expression of the index inbox_failures_by_state. */ -}}
case when f.is_given_up then 'given_up' when f.waiting_since is not null then 'waiting' else 'failing' end
{{- "" -}}
