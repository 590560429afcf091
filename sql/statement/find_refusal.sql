-- Finds out whether a relay has reported in the last 3 minutes that the database refuses to change an event's row, for example because a
-- trigger raises an error.
--   @event_id   the event
-- Returns no row if there is no such report. If there is one, returns one row: the relay's name, the operation that fails (such as
-- marking), and the error message.
select r.instance as relay, e.refused->>'while' as while, e.refused->>'error' as error
from {{.schema}}.relays r
cross join lateral jsonb_array_elements(r.report->'refused') as e (refused)
where r.reported_at > now() - interval '3 minutes' and jsonb_typeof(r.report->'refused') = 'array' and e.refused->>'event_id' = @event_id::text
order by r.reported_at desc
limit 1
