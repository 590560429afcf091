{{- /* The quoted name of an untrusted role that owns the schema, or one of the relations that relays and commands read; null if there is
       none. The argument is the schema's name. */ -}}
(select min(owner::regrole::text)
 from pg_namespace n
 cross join lateral (select n.nspowner
                     union select relowner from pg_class
                     where relnamespace = n.oid and relname in ('schema_version', 'events', 'events_sequence_seq', 'pauses', 'owner', 'relays', 'source')) o (owner)
 where n.nspname = {{.}} and not pg_has_role(owner, current_user, 'member') and not {{template "is_administrator.sql" "owner"}})
