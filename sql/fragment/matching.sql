{{- /* The events that match filter.sql: the first @max_events from each index that can contain them, or all if that is null. Held, paused,
       rejected and scheduled events have to be sorted for that. The statement must not be prepared, because its plan depends on the values.
         @by_sequence              true: sort by sequence number; false: search the primary key, by id
         @unpublished_only         if @by_sequence: whether to search the small indexes, and not events_finished
         @lowest_id, @highest_id   the range of ids that can match
       In the statements of ForGivenUp, the inbox is searched instead of events_finished, and there is the parameter @given_up_by. */ -}}
(select * from only {{.schema}}.events e
 where not @by_sequence::boolean and e.id between @lowest_id::uuid and @highest_id::uuid and {{template "filter.sql"}}
 order by {{template "order_by.sql" "e.id"}} limit @max_events)
union all
{{- if .given_up}}
(select e.* {{template "given_up.sql" .}}
   and {{template "filter.sql"}}
 order by {{template "order_by.sql" "e.sequence"}} limit @max_events)
{{- else}}
{{- /* The index has finished_at, the time when the mark was written. That is never before published_at, so the search can begin at
       @published_since. But it can't end at @published_until, because after an outage the mark can be written much later.
       The sequence number gives the order of each ordering key, which ids and times may not. */}}
(select * from only {{.schema}}.events e
 where @by_sequence and not @unpublished_only::boolean and e.finished_at >= coalesce(@published_since::timestamptz, '-infinity')
   and {{template "filter.sql"}}
 order by {{template "order_by.sql" "e.sequence"}} limit @max_events)
{{- end}}
union all
(select * from only {{.schema}}.events e
 where @unpublished_only::boolean and @statuses && '{PENDING,PUBLISHING}' and e.waits_for = 'relay' and {{template "filter.sql"}}
 order by {{template "order_by.sql" "e.sequence"}} limit @max_events)
union all
(select * from only {{.schema}}.events e
 where @unpublished_only and {{template "filter.sql"}}
   and (@statuses && '{PENDING,PUBLISHING,FAILED}' and e.waits_for in ('time', 'schedule', 'capacity')
        or @statuses && '{PENDING,PUBLISHING}' and e.waits_for in ('destination', 'key', 'resume') and e.published_at is null)
 order by {{template "order_by.sql" "e.sequence"}} limit @max_events)
union all
select e.* from (values ('DEAD', 'operator'), ('DISCARDED', 'nothing')) part (status, waits_for) cross join lateral (
  select * from only {{.schema}}.events e
  where @unpublished_only and part.status = any (@statuses) and e.waits_for = part.waits_for and e.waits_for in ('operator', 'nothing')
    and e.waits_on is null and e.published_at is null and {{template "filter.sql"}}
  order by {{template "order_by.sql" "e.waits_on"}}, {{template "order_by.sql" "e.sequence"}} limit @max_events) e
