-- Returns one row (admin.Status). For the other parameters, see fragment/counts.sql.
--   @max_table_size   exact_published is null unless the table has fewer bytes
select counts.*, (select version from {{.schema}}.schema_version) as schema_version, pg_is_in_recovery() as is_hot_standby,
       case when pg_relation_size({{.table_literal}}::regclass) < @max_table_size::bigint
            then (select count(*) from only {{.schema}}.events where published_at is not null) end as exact_published
from ({{template "counts.sql" .}}) counts
