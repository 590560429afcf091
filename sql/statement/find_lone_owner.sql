-- Returns the quoted name of the schema's owner if other logins do not trust it, and otherwise no row.
--   @schema   the schema
select nspowner::regrole::text from pg_namespace where nspname = @schema::text and not {{template "is_administrator.sql" "nspowner"}}
