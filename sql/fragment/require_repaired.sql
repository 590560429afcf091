{{- /* Stands before each migration but the first. A migration replaces only some functions, so in an outbox that was renamed or copied, the
       others would keep the old name. If it replaced enqueue, nobody would even notice that. */ -}}
if {{template "name_in_functions.sql" .schema_literal}} || '.events' <> {{.table_literal}} then
  raise 'schema % was copied or renamed: run `outbox-relay migrate`, which repairs it before the upgrade', {{.schema_literal}};
end if;

