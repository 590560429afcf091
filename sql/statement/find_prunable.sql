-- Returns id, finished_at and sequence of the events that were finished longer ago than the retention, the oldest first.
--   @retention                     how long events are kept
--   @after_time, @after_sequence   finished_at and sequence of the last event that an earlier call has returned
--   @max_events                    maximum number of events
select id, finished_at, sequence from only {{.schema}}.events
where (finished_at, sequence) operator(pg_catalog.>) (@after_time::timestamptz, @after_sequence::bigint) and finished_at < now() - @retention::interval
order by finished_at, sequence
limit @max_events
