-- Finds the ways in which untrusted roles could make relays or commands run their code.
--   @schema   the schema
-- Returns a row for each (sql.Exposure).
with schema as materialized (
  select oid, quote_ident(nspname) as name, nspacl from pg_namespace where nspname = @schema::text
), tables as materialized ( -- those that relays and SECURITY DEFINER functions change
  select c.oid, s.name || '.' || relname as name, relacl
  from schema s join pg_class c on relnamespace = s.oid and relname in ('events', 'audit', 'pauses', 'relays', 'bookmarks')
  where exists (select from pg_class where relnamespace = s.oid and relname = 'schema_version')
), exposures (role, text, remedy) as ( -- the name of the role is added to both texts below
  select grantee, 'may create objects in schema ' || name, 'revoke create on schema ' || name || ' from '
  from schema, aclexplode(nspacl) where privilege_type = 'CREATE'
  union
  select grantee, 'may attach triggers or foreign keys to ' || name, 'revoke trigger, references on ' || name || ' from '
  from tables t
  cross join lateral (select relacl union all select attacl from pg_attribute where attrelid = t.oid and attacl is not null) acls (acl)
  cross join aclexplode(acl) where privilege_type in ('TRIGGER', 'REFERENCES')
  union
  select coalesce(c.relowner, p.proowner), format('owns %s, which a trigger on %s uses', coalesce(c.oid::regclass::text, p.oid::regproc::text), t.name), null
  from tables t join pg_trigger on tgrelid = t.oid join pg_proc p on p.oid = tgfoid left join pg_class c on c.oid = tgconstrrelid
)
select case role when 0 then 'every role' else 'role ' || role::regrole end || ' ' || text as text,
       coalesce(remedy || case role when 0 then 'public' else role::regrole::text end,
                'have the owner of the outbox review it, and replace it by a copy of their own') as remedy
from exposures
where role = 0 or not {{template "is_trusted.sql" "role"}}
order by 1
