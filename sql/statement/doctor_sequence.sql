-- Looks for an event whose sequence number the sequence has not reached yet. No index has all events in the order of these numbers. So the
-- statement reads the ends of the indexes, and one finished event for each of 40 times, because events that were inserted after the
-- sequence went back are soon at the ends.
-- Returns one row:
--   next      the number of the next event
--   highest   the highest number that was found; 0 if none was found
select next, (
  select coalesce(max(sequence), 0) from (
    (select sequence from only {{.schema}}.events where waits_for = 'relay' and sequence >= next order by sequence desc limit 1)
    union all
    (select sequence from only {{.schema}}.events order by id desc limit 100)
    union all
    select e.sequence
    from unnest(array['time', 'schedule', 'capacity']) as lane
    cross join lateral (select sequence from only {{.schema}}.events
                        where waits_for = lane and waits_for in ('time', 'schedule', 'capacity')
                        order by available_at desc, sequence desc limit 100) e
    union all
    select e.sequence
    from unnest(array['destination', 'key', 'resume', 'operator']) as part
    cross join lateral (select sequence from only {{.schema}}.events
                        where waits_for = part and waits_for in ('destination', 'key', 'resume', 'operator', 'nothing') and published_at is null
                        order by waits_on desc, sequence desc limit 100) e
    union all
    select e.sequence
    from (select min(finished_at) as first, max(finished_at) as last from only {{.schema}}.events where finished_at is not null) finished
    cross join generate_series(0, 39) as step -- from the first time towards the last, in steps that become smaller
    cross join lateral (select sequence from only {{.schema}}.events
                        where finished_at <= case step when 0 then first when 39 then last else last - (last - first) * 0.7 ^ step end
                        order by finished_at desc, sequence desc limit 1) e
  ) sample) as highest
from (select last_value + is_called::int as next from {{.schema}}.events_sequence_seq) s
