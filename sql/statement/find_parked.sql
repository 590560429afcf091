-- Lists the event types or ordering keys for which events wait, with one jump in the index for each.
--   @cause        destination, resume or key
--   @after        the list begins after this type or key
--   @max_groups   the length of the list
-- Returns each name, and the sequence number of its first event. That is 0 for a key whose held events still have something to wait for.
with recursive groups (name, sequence, number) as (
  select @after::text collate "C", 0::bigint, 0
  union all
  select next.*, number + 1 from groups cross join lateral (
    select waits_on, sequence from only {{.schema}}.events
    where waits_for = @cause::text and waits_for in ('destination', 'resume', 'key') and published_at is null and waits_on > name
    order by waits_on, sequence limit 1) next
  where number < @max_groups::int
)
select name, case when @cause <> 'key' or (select w.waits_for = 'key' from only {{.schema}}.events w
                                           where w.ordering_key = name and {{template "holds_key.sql"}} order by w.sequence limit 1)
                  then sequence else 0 end as sequence
from groups where number > 0 order by number
