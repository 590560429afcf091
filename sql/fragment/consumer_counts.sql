{{- /* A row for each consumer and state, with the events that the consumer has not handled. It reads only columns that
       relays may read.

       A failing or waiting event counts for an hour after its last attempt, because its row stays if its message is
       deleted. An event that was given up more than a day ago has the state given_up_earlier.

       The table may have millions of rows. So this reads only the newest 1,000 of each consumer and state, and only for
       the 50 consumers that have failed last. The 1,000 include rows of events that were handled since, because
       to skip those could mean reading millions. The limit is a subquery, so that PostgreSQL plans for the first rows, and does not sort all of
       them if its statistics are from before the failures. */ -}}
select c.consumer, s.state, counted.*
from (select consumer from ({{template "consumer_names.sql" .}}) names
      order by (select max(newest.failed_at)
                from (values ('failing'), ('waiting'), ('given_up')) s (state) cross join lateral (
                  select f.failed_at from {{.schema}}.inbox_failures f
                  where f.consumer = names.consumer and {{template "failure_state.sql"}} = s.state
                  order by f.failed_at desc limit 1) newest) desc nulls last, consumer
      limit (select 50)) c
cross join (values ('failing', 'failing', now() - interval '1 hour', timestamptz 'infinity'),
                   ('waiting', 'waiting', now() - interval '1 hour', 'infinity'),
                   ('given_up', 'given_up', now() - interval '1 day', 'infinity'),
                   ('given_up_earlier', 'given_up', '-infinity', now() - interval '1 day')
           ) s (state, state_of_row, since, until)
cross join lateral (
  select count(*) filter (where is_handled is null) as events, count(*) = 1000 as is_lower_bound,
         min(waiting_since) filter (where is_handled is null) as waiting_since,
         (array_agg(event_id order by failed_at desc) filter (where is_handled is null))[1] as last_event_id
  from (select f.event_id, f.failed_at, f.waiting_since from {{.schema}}.inbox_failures f
        where f.consumer = c.consumer and {{template "failure_state.sql"}} = s.state_of_row
          and f.failed_at > s.since and f.failed_at <= s.until
        order by f.failed_at desc limit (select 1000)) f
  left join lateral (
    select true as is_handled from {{.schema}}.inbox i
    where i.consumer = c.consumer and i.event_id = f.event_id offset 0) i on true) counted
{{- "" -}}
