-- Returns whether the relay named @relay has a session in this database. relays.sql explains the names.
select exists (select from pg_stat_activity where datname = current_database()
                 and application_name in ({{.application_name_literal}} || @relay::text, {{.shared_name_literal}} || @relay::text))
