{{- /* The events e that the consumer @given_up_by has given up, and has not handled since; a FROM clause with the start of its WHERE. It
       reads all of the consumer's rows in inbox_failures, and looks up each of them in the other two tables. OFFSET 0 enforces that.
       Otherwise PostgreSQL may sort all events first, in the hope that the first ones match. */ -}}
from {{.schema}}.inbox_failures f cross join lateral (select * from only {{.schema}}.events where id = f.event_id offset 0) e
 where f.consumer = @given_up_by::text and f.is_given_up
   and not exists (select from {{.schema}}.inbox i where i.consumer = f.consumer and i.event_id = f.event_id offset 0)
{{- "" -}}
