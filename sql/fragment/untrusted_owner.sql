{{- /* The quoted name of an untrusted role that owns the schema, or the first two objects that a program reads there; null if there is none.
       The argument is the schema's name. */ -}}
(select min(owner::regrole::text)
 from pg_namespace n
 cross join lateral (select n.nspowner union select relowner from pg_class where relnamespace = n.oid and relname in ('schema_version', 'events')) o (owner)
 where n.nspname = {{.}} and not {{template "is_trusted.sql" "owner"}})
{{- "" -}}
