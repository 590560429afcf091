{{- /* Whether a role is trusted in all outboxes of the database (docs/setup.md, "Trusted roles"). The argument is the role's oid.

       The owner of the database is trusted unless it is a tenant, which means that it was granted outbox_writer_TENANT or
       outbox_consumer_TENANT without ADMIN OPTION. Since PostgreSQL 16 the creator of these roles is their member, too, but with that option.
       Only direct grants count, because in PostgreSQL 14 a tenant can grant its own role to the owner. */ -}}
(exists (select from pg_roles superuser where superuser.oid = {{.}} and superuser.rolsuper)
 or coalesce(pg_has_role({{.}}, to_regrole('outbox_owner')::oid, 'member'), false)
 or pg_has_role({{.}}, 'pg_database_owner'::name, 'member')
    and not exists (select from pg_database own_database
                    join pg_auth_members membership on membership.member = own_database.datdba
                    join pg_roles granted on granted.oid = membership.roleid
                    where own_database.datname = current_database() and granted.rolname ~ '^outbox_(writer|consumer)_'
                      and not pg_has_role(membership.member, membership.roleid, 'member with admin option')))
