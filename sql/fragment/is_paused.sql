{{- /* Whether a pause applies to an event. waits_for does not tell, because it changes only when a claim meets the event. */ -}}
(array(select p.event_type from {{.schema}}.pauses p) && array['', event_type::text])
