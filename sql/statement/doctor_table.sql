-- Returns PostgreSQL's statistics about the table of events, in one row.
select n_live_tup as live_rows, n_dead_tup as dead_rows, last_autovacuum from pg_stat_user_tables where relid = {{.table_literal}}::regclass
