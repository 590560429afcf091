{{- /* A part of grants.sql for roles that are named after their outbox. The name of a schema can be used again, after a rename or a drop, or in
       another database. The roles with that name then belong to another tenant. */ -}}
{{"  "}}-- These roles are named after the outbox, so they must not be those of an earlier outbox with the same name.
  declare
    tenant_role record;
    own_schema oid;
    own_owner oid;
  begin
    select relnamespace, relowner into own_schema, own_owner from pg_class where oid = {{.table_literal}}::regclass;
    for tenant_role in select oid, rolname from pg_roles where rolname in ('outbox_writer_{{.tenant}}', 'outbox_consumer_{{.tenant}}') loop
      -- Only outboxes of the same owner count, because a tenant could grant privileges on an imitation to the role of another.
      name := (select min(nspname) from pg_namespace n join pg_class v on v.relnamespace = n.oid cross join aclexplode(nspacl)
               where v.relname = 'schema_version' and v.relowner = own_owner and n.oid <> own_schema and grantee = tenant_role.oid);
      if name is not null then
        raise 'role % belongs to the outbox in schema %: if that was renamed, rename its two roles, too (ALTER ROLE ... RENAME TO), and repeat this',
          tenant_role.rolname, name;
      end if;
      if not exists (select from pg_namespace n, aclexplode(nspacl) where n.oid = own_schema and grantee = tenant_role.oid)
         and (exists (select from pg_auth_members where roleid = tenant_role.oid and not pg_has_role(member, current_user, 'member'))
              or exists (select from pg_shdepend where refclassid = 'pg_authid'::regclass and refobjid = tenant_role.oid)) then
        raise 'role % is in use, perhaps for an outbox that was dropped, or is in another database: if it is the same tenant''s, use --grants --tenant %; '
          'otherwise drop or rename that tenant''s two roles, or choose another name with --tenant', tenant_role.rolname, '{{.tenant}}';
      end if;
    end loop;
  end;

