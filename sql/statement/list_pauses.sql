-- Returns one row for each pause (admin.Pause), that of the whole outbox first.
select nullif(p.event_type, '') as event_type, paused_at, extract(epoch from clock_timestamp() - paused_at)::float8 as age,
       db_user, left(os_user, 1000) as os_user, left(reason, 1000) as reason
from {{.schema}}.pauses p
order by p.event_type
