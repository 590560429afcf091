{{- /* The number of held events that come after the event e and have its ordering key, counted up to @max_counted. */ -}}
(select count(*)
 from (select from only {{.schema}}.events later
       where later.waits_for = 'key' and later.published_at is null and later.waits_on = e.ordering_key and later.sequence > e.sequence
       order by later.sequence limit @max_counted) waiting)
