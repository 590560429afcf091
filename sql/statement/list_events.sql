-- Returns a page of @max_events events (admin.Event). For the parameters, see fragment/matching.sql.
select {{template "summary_columns.sql" .}}
from ({{template "matching.sql" .}}) e
order by {{template "order_by.sql" "case when @by_sequence then e.sequence end"}}, {{template "order_by.sql" "e.id"}}
limit @max_events
