{{- /* One row that describes the first event of each lane in the index events_due, if it is due within @look_ahead. The search begins at
       @lane_times and @lane_sequences, or at ended.time if that is earlier. A time before the year 1, such as -infinity, is returned as the
       start of that year, which is Go's zero time. */ -}}
select array_agg(lane) as head_lanes, array_agg(greatest(head.available_at, '0001-01-01 00:00:00+00')) as head_times,
       array_agg(head.sequence) as head_sequences
from unnest(@lanes::text[], @lane_times::timestamptz[], @lane_sequences::bigint[]) as l (lane, time, number)
cross join lateral (
  select available_at, sequence from only {{.schema}}.events
  where waits_for = lane and waits_for in ('time', 'schedule', 'capacity') and {{template "is_claimable.sql"}}
    and (available_at, sequence) >= (least(l.time, ended.time), case when ended.time <= l.time then 0 else number end)
    and available_at <= now() + @look_ahead::interval
  order by available_at, sequence limit 1) head
