-- Returns the names of the schemas that match a pattern, except information_schema.
--   @pattern   a LIKE pattern
select nspname::pg_catalog.text from pg_catalog.pg_namespace
where nspname operator(pg_catalog.~~) @pattern::pg_catalog.text and nspname operator(pg_catalog.<>) 'information_schema'
order by nspname
