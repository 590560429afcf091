-- Returns a row for each untrusted role that may create schemas in this database (sql.Exposure). The owner of the outbox's schema is trusted.
select case grantee when 0 then 'every role' else 'role ' || grantee::regrole end || ' may create schemas' as text,
       format('revoke create on database %I from %s', datname, case grantee when 0 then 'public' else grantee::regrole::text end) as remedy
from pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
where datname = current_database() and privilege_type = 'CREATE'
  and (grantee = 0 or not {{template "is_administrator.sql" "grantee"}}
                      and not pg_has_role(grantee, (select nspowner from pg_namespace where nspname = {{.schema_literal}}), 'member'))
order by 1
