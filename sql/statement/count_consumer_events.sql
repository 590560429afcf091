-- Counts the failing, waiting and given-up events of each consumer, also if it has none (scanner.ConsumerGauge).
select left(consumer, 255) as consumer, state, events, is_lower_bound
from ({{template "consumer_counts.sql" .}}) counts
where state <> 'given_up_earlier'
order by 1, 2
