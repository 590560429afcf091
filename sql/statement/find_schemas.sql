-- Returns the names of the schemas that match a pattern, except information_schema.
--   @pattern   a LIKE pattern
select nspname::text from pg_namespace where nspname like @pattern::text and nspname <> 'information_schema' order by nspname
