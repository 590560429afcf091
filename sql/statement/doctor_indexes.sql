-- Returns the indexes of the table of events (doctor.index).
select c.relname::text as name, i.indisvalid and i.indisready as valid,
       replace(regexp_replace(pg_get_indexdef(i.indexrelid), '^.* USING ', ''), '"', '') as definition,
       (select coalesce(array_agg(distinct a.attname::text), '{}')
        from pg_depend d join pg_attribute a on a.attrelid = d.refobjid and a.attnum = d.refobjsubid
        where d.classid = 'pg_class'::regclass and d.objid = i.indexrelid and d.refobjid = i.indrelid
          and a.attname in ('status', 'attempts', 'claim_id', 'claim_expires_at', 'term', 'claimed_at', 'takeovers')) as claim_columns
from pg_index i join pg_class c on c.oid = i.indexrelid
where i.indrelid = {{.table_literal}}::regclass
