-- Takes and releases doorbell locks (docs/design.md, "The doorbell"). It does not wait for a lock that a writer is just trying, because that
-- would delay the notifications of other outboxes.
--   @take, @release   the keys of the locks
-- Returns the keys of the locks that were taken, and of those that were released.
select array(select key from unnest(@take::bigint[]) key where pg_try_advisory_lock_shared(key)),
       array(select key from unnest(@release::bigint[]) key where pg_advisory_unlock_shared(key))
