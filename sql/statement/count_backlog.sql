-- Returns the number of events that are due or have failed, and that a relay still has to publish. DEAD events are not among them.
-- It reads neither these nor the events that are scheduled for later, so it costs almost nothing while the outbox is healthy.
--   @max_counted   maximum number of events to count
select count(*) from (
  (select from only {{.schema}}.events where waits_for = 'relay' order by sequence limit @max_counted)
  union all
  select from unnest('{time,schedule,capacity}'::text[]) lane cross join lateral (
    select from only {{.schema}}.events
    where waits_for = lane and waits_for in ('time', 'schedule', 'capacity')
      and available_at <= case when lane = 'time' then 'infinity' else now() end -- a retry counts also before it is due
    order by available_at limit @max_counted) e
  union all
  select from unnest('{destination,key,resume}'::text[]) cause cross join lateral (
    select from only {{.schema}}.events
    where waits_for = cause and waits_for in ('destination', 'key', 'resume') and published_at is null
    order by waits_on, sequence limit @max_counted) e
  limit @max_counted) backlog
