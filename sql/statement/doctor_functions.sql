-- Returns the name and the body of each function in the schema.
select p.proname::text as name, p.prosrc as body
from pg_proc p join pg_namespace n on n.oid = p.pronamespace where n.nspname = {{.schema_literal}}
