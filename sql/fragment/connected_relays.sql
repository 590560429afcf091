{{- /* The numbers of the relays of which a session holds the presence lock (docs/design.md, "Takeover"). */ -}}
select objid::int from pg_locks
where locktype = 'advisory' and classid = {{.presence}} and objsubid = 2
  and database = (select oid from pg_database where datname = current_database())
