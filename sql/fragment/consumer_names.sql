{{- /* The names of the consumers: up to 1,000 from each of two tables of the inbox. Reads one index entry for each. */ -}}
with recursive in_inbox as (
  select min(consumer) as consumer from {{.schema}}.inbox
  union all
  select (select min(i.consumer) from {{.schema}}.inbox i where i.consumer > c.consumer)
  from in_inbox c where c.consumer is not null
), in_failures as (
  select min(consumer) as consumer from {{.schema}}.inbox_failures
  union all
  select (select min(f.consumer) from {{.schema}}.inbox_failures f where f.consumer > c.consumer)
  from in_failures c where c.consumer is not null
)
(select consumer from in_inbox where consumer is not null limit 1000)
union
(select consumer from in_failures where consumer is not null limit 1000)
{{- "" -}}
