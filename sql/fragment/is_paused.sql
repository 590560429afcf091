{{- /* Whether a pause applies to an event. It need not wait for a resume yet, because relays claim nothing while RabbitMQ is away. */ -}}
(array(select p.event_type from {{.schema}}.pauses p) && array['', event_type::text])
