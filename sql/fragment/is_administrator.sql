{{- /* Whether a role is trusted in all outboxes of the database (docs/setup.md, "Trusted roles"). The argument is the role's oid. A superuser
       is a member of every role. */ -}}
(pg_has_role({{.}}, 'pg_database_owner'::name, 'member') or coalesce(pg_has_role({{.}}, to_regrole('outbox_owner')::oid, 'member'), false))
