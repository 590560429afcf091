-- Returns the number of the next event, and the highest number in a sample of events. No index has all events in the order of these numbers.
-- So the sample is the newest events, and about 50 pages from all over the table, for a sequence that went back long ago.
select last_value + is_called::int as next, coalesce(greatest(
         (select max(sequence) from (select sequence from only {{.schema}}.events order by id desc limit 1000) newest),
         (select max(sequence) from only {{.schema}}.events
          tablesample system (100.0 / greatest(pg_relation_size({{.table_literal}}::regclass) / (50 * 8192.0), 1)) repeatable (0))), 0) as highest
from {{.schema}}.events_sequence_seq
