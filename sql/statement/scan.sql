-- Searches each index from its start for events that can be claimed. Returns one row (scanner.ScanResult).
select {{template "is_owner.sql" .}} as is_owner, now(), array(select event_type from {{.schema}}.pauses) as pauses, heads.*,
       (select sequence from only {{.schema}}.events where waits_for = 'relay' and {{template "is_claimable.sql"}} order by sequence limit 1) as first_new,
       array(select cause from unnest(array['destination', 'resume', 'key', 'operator']) as cause cross join lateral (
               select from only {{.schema}}.events
               where waits_for = cause and waits_for in ('destination', 'resume', 'key', 'operator') and published_at is null limit 1) e) as parked
from (select null::timestamptz as time) ended, lateral ({{template "lane_heads.sql" .}}) heads
