-- Looks for events that were overtaken because their producer had not locked the ordering key.
--   @max_events   how many of the last finished events are read; this limits the cost
--   @max_age      events that were finished longer ago are left out
-- Returns one row: how many events with a key were compared, how many were overtaken, and the last of these, if there is one.
--
-- If producers lock the key before they add an event, its events are committed in the order of their sequence numbers. A claim that sees
-- one of them then sees all earlier ones, too. So if an event was first claimed after a later one of its key, it was committed after that
-- one, and the two transactions have overlapped. If both commit before the next claim, they leave no trace.
with last_finished as materialized (
  select ordering_key, event_type, sequence, created_at, claimed_at, published_at, finished_at, wake, takeovers, claim_expires_at
  from only {{.schema}}.events where finished_at > now() - @max_age::interval order by finished_at desc limit @max_events::int
), pairs as materialized (
  -- Each event, with the one of its key that was published just before it. An event that was made PUBLISHED by hand is left out: it was
  -- never claimed, or its claim has not ended.
  select *, lag(sequence) over by_key as previous_sequence, lag(event_type) over by_key as previous_type,
         lag(claimed_at) over by_key as previous_claimed_at, lag(published_at) over by_key as previous_published_at
  from last_finished
  where ordering_key <> '' and published_at is not null and claimed_at is not null and claim_expires_at is null
  window by_key as (partition by ordering_key order by finished_at, published_at)
), overtaken as materialized (
  select * from pairs
  where sequence < previous_sequence
    -- Neither time is enough alone. published_at is too late if the mark was slow, and claimed_at moves if an event in flight is claimed again.
    and claimed_at > previous_claimed_at and published_at > previous_published_at
    -- The table has only the last claim, so that must also be the first. Events that have waited in the table, for whatever cause, have the
    -- wake due or bulk. Those that an earlier term has left behind have takeovers, or the wake start or reconnect. The exception is an event
    -- whose row somebody keeps locked while its relay reconnects: that one is reported by mistake.
    and wake in ('notify', 'scan', 'poll', 'backlog') and takeovers = 0
    -- Its transaction was open during the other claim. If not, the sequence or the clock has gone back.
    and created_at < previous_claimed_at
)
select (select count(*) from pairs) as compared_events, count(*) as overtaken_events, count(distinct ordering_key) as keys,
       coalesce((array_agg(ordering_key order by finished_at desc))[1], '') as last_key,
       coalesce((array_agg(event_type::text order by finished_at desc))[1], '') as last_type,
       coalesce((array_agg(previous_type::text order by finished_at desc))[1], '') as last_overtaking_type,
       coalesce(date_part('epoch', now() - {{template "shown_time.sql" "max(finished_at)"}}), 0) as last_age_seconds
from overtaken
