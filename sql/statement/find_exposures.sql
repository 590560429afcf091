-- Finds the ways in which untrusted roles could make the owner of an outbox, its relays or commands run their code.
--   @schema   the schema
-- Returns a row for each (sql.Exposure).
with schema as materialized (
  select n.oid, quote_ident(nspname) as name, nspacl, v.oid is not null as has_outbox,
         coalesce(v.relowner, (select oid from pg_roles where rolname = current_user)) as outbox_owner
  from pg_namespace n left join pg_class v on v.relnamespace = n.oid and v.relname = 'schema_version'
  where nspname = @schema::text
), tables as materialized ( -- those that relays and SECURITY DEFINER functions change
  select c.oid, s.name || '.' || relname as name, relacl
  from schema s join pg_class c on relnamespace = s.oid and relname in ('events', 'audit', 'pauses', 'relays', 'owner', 'source')
  where has_outbox
), owners as not materialized (
  select classid, objid, refobjid as role from pg_shdepend
  where dbid = (select oid from pg_database where datname = current_database()) and objsubid = 0 and deptype = 'o'
), exposures (role, text, remedy) as ( -- in a remedy, $role stands for the name of the role
  select grantee, 'may create objects in schema ' || name,
         'revoke create on schema ' || name || ' from $role, or if the application needs that, give the outbox a schema of its own'
  from schema, aclexplode(nspacl) where privilege_type = 'CREATE'
  union
  select grantee, 'may attach triggers or foreign keys to ' || name,
         'revoke trigger, references on ' || name || ' from $role, and drop the triggers and foreign keys that it has attached'
  from tables t
  cross join lateral (select relacl union all select attacl from pg_attribute where attrelid = t.oid and attacl is not null) acls (acl)
  cross join aclexplode(acl) where privilege_type in ('TRIGGER', 'REFERENCES')
  union
  select role, 'owns objects in schema ' || name || ', such as ' || coalesce(min(pg_describe_object(d.classid, d.objid, 0)), '?'),
         'move the objects of $role to another schema, or give the outbox a schema of its own'
  from schema s join pg_depend d on refclassid = 'pg_namespace'::regclass and refobjid = s.oid join owners using (classid, objid)
  -- Any role can make an object of its own depend on the schema, for example with ALTER DEFAULT PRIVILEGES. Only those inside it count.
  where (pg_identify_object(d.classid, d.objid, 0)).schema = name
  group by role, name
  union
  select role, format('owns %s, which a trigger or foreign key on %s uses', pg_describe_object(classid, objid, 0), t.name),
         'drop that trigger or foreign key; if you need it, let the owner of the outbox create it with functions of its own'
  from tables t join pg_trigger g on tgrelid = t.oid
  cross join lateral (select refclassid, refobjid from pg_depend where classid = 'pg_trigger'::regclass and objid = g.oid
                      union all
                      select 'pg_class'::regclass, tgconstrrelid) used (classid, objid)
  join owners using (classid, objid)
)
select case role when 0 then 'every role' else 'role ' || role::regrole end || ' ' || text as text,
       replace(remedy, '$role', case role when 0 then 'public' else role::regrole::text end) as remedy
from exposures, schema
where role = 0 or not pg_has_role(role, outbox_owner, 'member') and not {{template "is_administrator.sql" "role"}}
order by 1
