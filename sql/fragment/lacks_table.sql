{{- /* Whether the given schema contains the view or the functions of an outbox, but not its table of events. */ -}}
exists (select from pg_namespace s
        where s.nspname = {{.}} and not exists (select from pg_class where relnamespace = s.oid and relname = 'events')
          and (array(select proname from pg_proc where pronamespace = s.oid) @> '{notify_relays,extend_timeline}'
               or exists (select from pg_class v join pg_attribute on attrelid = v.oid
                          where relnamespace = s.oid and relname = 'schema_version' and attname = 'oldest_relay')))
{{- "" -}}
