-- Returns the number of transactions on the whole server that can't commit yet, because they notify. PostgreSQL lets only one of them commit
-- at a time, with a lock on "database 0" (PreCommit_Notify in src/backend/commands/async.c).
select count(*) from pg_locks where locktype = 'object' and classid = 'pg_database'::regclass and objid = 0 and not granted
