-- Sets the sequence above all numbers that this database knows, with a margin for events that it has lost. The program only prints this
-- statement, for the owner of the schema. It reads inbox_sequences for all sources, because the database does not know the outbox's name,
-- and a number that is too high does no harm.
select setval({{.sequence_literal}}::regclass, 1000000 + greatest(last_value,
(select max(sequence) from {{.schema}}.events), (select max(sequence) from {{.schema}}.inbox_sequences)))
from {{.schema}}.events_sequence_seq
