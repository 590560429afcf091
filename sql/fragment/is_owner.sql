{{- /* Whether the term @term goes on. Unlike lock_term.sql, this does not keep another relay from taking over. */ -}}
exists (select from {{.schema}}.owner where is_only and term = @term::bigint)
