-- Checks whether @role has some privileges in @schema. Returns one row for each, in their order (setup.Privilege).
--   @privileges, @kinds, @objects   arrays with the fields of each sql.Grant
select quote_ident(@schema::text) || case when g.kind = 'schema' then '' else '.' || quote_ident(g.object) end as quoted_object,
       case g.kind
         when 'schema' then has_schema_privilege(@role::name, n.oid, g.privilege)
         when 'function' then (select coalesce(bool_and(has_function_privilege(@role, p.oid, g.privilege)), true)
                               from pg_proc p where p.pronamespace = n.oid and p.proname = g.object)
         when 'sequence' then has_sequence_privilege(@role, c.oid, g.privilege)
         else has_table_privilege(@role, c.oid, g.privilege) or g.privilege <> 'delete' and has_any_column_privilege(@role, c.oid, g.privilege)
       end as is_granted
from unnest(@privileges::text[], @kinds::text[], @objects::text[]) with ordinality as g (privilege, kind, object, position)
left join pg_namespace n on n.nspname = @schema::text
left join pg_class c on c.relnamespace = n.oid and c.relname = g.object
order by g.position
