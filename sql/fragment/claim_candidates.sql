{{- /* The common part of the statements that claim events. Before it, a statement selects and locks rows as "candidates", with the columns
       of candidate_columns.sql, in the order in which it wants them. If they are all ordinary, this part claims them. Otherwise the function
       triage decides. "claimed" contains the claimed events, without payload, headers and properties if these exceed @max_event_bytes.
       "checked" has one row with these columns:
         candidates            the number of candidates
         pauses                the paused event types as one text; null if there is no pause
         waiting, oversizes    results of triage, or null */ -}}
triaged as materialized (
  select found.candidates, found.pauses, coalesce(t.to_claim, found.tids) as tids, t.waiting, t.oversizes
  from (select count(*) as candidates, coalesce(array_agg(tid), '{}') as tids, array_agg(bytes) as sizes, sum(bytes) as bytes,
               bool_or(ordering_key <> '' or available_at <> created_at and available_at > now()) as may_wait,
               (select array_agg(event_type)::text from {{.schema}}.pauses) as pauses
        from candidates) found
  left join lateral (
    select * from {{.schema}}.triage(tids, sizes, @max_bytes::bigint, @max_event_bytes::bigint)
    where may_wait or bytes > least(@max_bytes::bigint, @max_event_bytes::bigint) or candidates > 0 and pauses is not null
    offset 0) t on true -- "offset 0" makes PostgreSQL check the condition before it calls the function
), claimed as (
  update only {{.schema}}.events
  set {{template "claim_changes.sql"}}
  where ctid = any ((select tids from triaged)::tid[])
  returning {{template "event_columns.sql"}},
            case waits_for when 'destination' then coalesce(waits_on, waited_on, '') else '' end as waited_for,
            case when headers is null or (select oversizes from triaged) ? id::text then null else headers end as headers,
            case when properties is null or (select oversizes from triaged) ? id::text then null else properties end as properties,
            case when payload is null or (select oversizes from triaged) ? id::text then null else payload end as payload,
            case when payload_bytes is null or (select oversizes from triaged) ? id::text then null else payload_bytes end as payload_bytes
), checked as (
  select candidates, pauses, waiting, oversizes from triaged
  where (select count(*) from claimed) = cardinality(tids) or {{.schema}}.fail_unchanged()
)
