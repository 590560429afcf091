-- Checks which of the privileges in grants.sql the current role has.
--   @schema       the schema
-- Arrays with one element for each privilege:
--   @roles        the role of grants.sql that needs the privilege
--   @privileges   such as select
--   @kinds        the kind of the object, such as table
--   @objects      the name of the object
-- Returns one row for each privilege (doctor.privilege).
select current_user::text as user_name, g.role, concat_ws(' ', g.privilege, 'on', g.kind, g.object) as name,
       coalesce({{template "has_privilege.sql" "current_user"}}, false) as granted
from unnest(@roles::text[], @privileges::text[], @kinds::text[], @objects::text[]) as g (role, privilege, kind, object)
join pg_namespace n on n.nspname = @schema::text
left join pg_class c on c.relnamespace = n.oid and c.relname = g.object
