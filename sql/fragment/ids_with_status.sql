{{- /* Those of @event_ids, in their order, whose events still have one of @statuses; all of them if that is null. */ -}}
array(select given.id from unnest(@event_ids::text[]::uuid[]) with ordinality as given (id, position)
      where @statuses::text[] is null or exists (select from only {{.schema}}.events e where e.id = given.id and e.status = any (@statuses))
      order by given.position)
