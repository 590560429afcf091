-- Ends the term @term, so that another relay can take over at once.
delete from {{.schema}}.owner where is_only and term = @term::bigint
