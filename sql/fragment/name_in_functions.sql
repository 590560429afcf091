{{- /* The quoted name of the schema that the functions of an outbox use, as the body of enqueue shows it. It differs from the outbox's own
       name after a rename or a copy. It is null if enqueue was dropped or rewritten. The argument is the name of the outbox's schema. */ -}}
(select min(substring(prosrc from '(?n)insert into (.+)[.]events'))
 from pg_proc p join pg_namespace s on s.oid = p.pronamespace
 where s.nspname = {{.}} and proname = 'enqueue' and 'own_table' = any (proargnames))
{{- "" -}}
