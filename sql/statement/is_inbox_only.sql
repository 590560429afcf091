-- Returns whether consumers use the schema, but neither producers nor relays. An outbox whose events were all pruned
-- still has the report of its last relay.
select case when exists (select from {{.schema}}.relays) or exists (select from only {{.schema}}.events) then false
            else coalesce((select min(consumer) from {{.schema}}.inbox),
                          (select min(consumer) from {{.schema}}.inbox_failures)) is not null end
