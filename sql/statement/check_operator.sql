-- Returns the quoted name of the current role if it may not redeliver the events of an outbox, and otherwise no row.
--   @schema   the schema
select quote_ident(current_user)
from pg_proc p join pg_namespace n on n.oid = p.pronamespace
where nspname = @schema::text and proname = 'redeliver' and not has_function_privilege(p.oid, 'execute')
