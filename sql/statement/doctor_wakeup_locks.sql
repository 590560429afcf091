-- Returns the advisory locks of the wake-up that are held in this database (doctor.wakeUpLock), except by commits that wait for a standby or
-- for each other. The id contains that of the transaction, so a writer that commits again and again has another id each time.
select concat_ws(' ', l.pid, l.classid, l.objid, l.mode, a.backend_xid) as id, coalesce(l.pid, 0) as pid,
       concat_ws(', ', nullif(a.application_name, ''), 'role ' || a.usename) as who
from pg_locks l left join pg_stat_activity a on a.pid = l.pid
where l.locktype = 'advisory' and l.granted and l.classid in ({{.notifier_class}}, {{.commit_class}})
  and l.database = (select oid from pg_database where datname = current_database()) and coalesce(a.wait_event, '') not in ('SyncRep', 'object')
