{{- /* Whether code of a role may run with the rights of the current role (docs/setup.md, "Trusted roles"). The argument is the role's oid.
       A superuser is a member of every role. */ -}}
(pg_has_role({{.}}, current_user, 'member') or pg_has_role({{.}}, 'pg_database_owner'::name, 'member')
 or coalesce(pg_has_role({{.}}, to_regrole('outbox_owner')::oid, 'member'), false))
{{- "" -}}
