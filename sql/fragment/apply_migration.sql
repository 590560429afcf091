{{- /* Applies one migration. This is one statement, so it is atomic by itself, and can also be part of another tool's transaction. */ -}}
-- Version {{.version}} of the schema of outbox-relay. This statement does nothing if the schema has this version or a newer one.
do $migration$
declare
  previous_search_path constant pg_catalog.text := pg_catalog.current_setting('search_path');
  previous_lock_timeout constant pg_catalog.text := pg_catalog.current_setting('lock_timeout');
  previous_version integer := 0;
  untrusted_owner pg_catalog.text;
  has_schema boolean;
  has_view boolean;
begin
-- Use PostgreSQL's own functions, even if the search_path of the database contains others with the same names.
set local search_path = pg_catalog, pg_temp;
-- Writers wait behind a statement that waits for a lock, so give up soon.
set local lock_timeout = {{.lock_timeout}};
perform pg_advisory_xact_lock(hashtextextended({{.schema_literal}}, 1));

-- One statement, so that no other role can create the schema between these questions.
select {{template "untrusted_owner.sql" .schema_literal}},
       exists (select from pg_namespace where nspname = {{.schema_literal}}),
       exists (select from pg_views where schemaname = {{.schema_literal}} and viewname = 'schema_version')
into untrusted_owner, has_schema, has_view;
if untrusted_owner is not null then
  raise 'schema % belongs to role %, whose code would run with your rights: `outbox-relay migrate` says what to do', {{.schema_literal}}, untrusted_owner;
elsif not has_schema then
  create schema {{.schema}}; -- "if not exists" would need the privilege to create schemas in any case
elsif {{template "lacks_table.sql" .schema_literal}} then
  raise 'schema % %', {{.schema_literal}}, {{.lacks_table_literal}};
elsif has_view then
  previous_version := (select version from {{.schema}}.schema_version);
end if;

if previous_version < {{.version}} - 1 then
  raise 'schema % has version %: apply the migrations before version {{.version}} first', {{.schema_literal}}, previous_version;
elsif previous_version < {{.version}} then

{{.body}}
{{- if eq .version 1}}
if not {{template "is_administrator.sql" "to_regrole(quote_ident(current_user))::oid"}} then
  raise warning 'relays with another login than % will refuse this outbox: `outbox-relay doctor` says what to do', current_user;
end if;
{{- end}}
end if;
perform set_config('lock_timeout', previous_lock_timeout, true);
perform set_config('search_path', previous_search_path, true);
exception when duplicate_table or duplicate_object or duplicate_function or ambiguous_function then
  raise '%: the outbox needs a schema of its own, so choose another --schema, such as %_outbox (docs/tenants.md)', sqlerrm, {{.schema_literal}};
end $migration$;
