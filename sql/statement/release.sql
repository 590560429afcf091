-- Releases held events whose earlier events are finished, and returns their number.
--   @ordering_keys   the keys to check
--   @skip_dead       whether events go on although an earlier one is DEAD
select {{.schema}}.release(@ordering_keys::text[], @skip_dead::boolean)
