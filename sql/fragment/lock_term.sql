{{- /* Whether the term @term goes on. If so, no other relay can take over until this transaction has ended. */ -}}
exists (select from {{.schema}}.owner where is_only and term = @term::bigint for share)
