{{- /* The events e that the consumer @given_up_by has given up, and has not handled since; a FROM clause with the start of its WHERE. It
       reads all of the consumer's rows in inbox_failures, and looks up each event by its id, so it never reads the other events. */ -}}
from {{.schema}}.inbox_failures f join only {{.schema}}.events e on {{template "has_id.sql" "f.event_id"}}
 where f.consumer = @given_up_by::text and f.is_given_up
   and not exists (select from {{.schema}}.inbox i where i.consumer = f.consumer and i.event_id = f.event_id offset 0)
{{- "" -}}
