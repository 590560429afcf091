-- Shows that the owner is alive, while it runs no other statement that does so.
select {{template "heartbeat.sql" .}}
