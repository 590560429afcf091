-- Says what a schema contains. It reads only the system catalogs, so it needs no privilege, waits for no lock, and runs no code of the schema.
--   @schema   the schema
-- Returns one row (sql.schemaContents).
select {{template "untrusted_owner.sql" "@schema::text"}} as untrusted_owner,
       (select relkind::text from pg_class where relnamespace = n.oid and relname = 'schema_version') as version_kind,
       {{template "name_in_functions.sql" "@schema::text"}} as name_in_functions,
       {{template "lacks_table.sql" "@schema::text"}} as lacks_table
from (select) one left join pg_namespace n on n.nspname = @schema::text
