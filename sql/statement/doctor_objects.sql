-- Returns the functions of the schema, and the triggers, indexes and storage parameters of the table of events (doctor.object). A definition
-- is empty if the object has just been dropped.
select 'function ' || proname as name, prosrc as definition, null as repair, null as claim_columns
from pg_proc p join pg_namespace n on n.oid = pronamespace where nspname = {{.schema_literal}}
union all
select 'trigger ' || tgname, coalesce(substring(pg_get_triggerdef(t.oid) from '(?:BEFORE|AFTER) \w+') || ' ' || proname, ''),
       case when tgenabled not in ('O', 'A') then format('alter table %s enable trigger %I', tgrelid::regclass, tgname) end, null
from pg_trigger t join pg_proc p on p.oid = tgfoid where tgrelid = {{.table_literal}}::regclass
union all
select 'index ' || relname, coalesce(replace(regexp_replace(pg_get_indexdef(indexrelid), '^.* USING ', ''), '"', ''), ''),
       case when not (indisvalid and indisready) then 'reindex index concurrently ' || indexrelid::regclass end,
       (select string_agg(distinct attname::text, ', ') from pg_depend join pg_attribute on attrelid = refobjid and attnum = refobjsubid
        where classid = 'pg_class'::regclass and objid = indexrelid and refobjid = indrelid
          and attname in ('status', 'attempts', 'claim_id', 'claim_expires_at', 'term', 'claimed_at', 'takeovers'))
from pg_index join pg_class c on c.oid = indexrelid where indrelid = {{.table_literal}}::regclass
union all
select 'parameter ' || unnest(reloptions), '', null, null from pg_class where oid = {{.table_literal}}::regclass
