-- Returns the advisory locks of the wake-up that other sessions hold in this database (doctor.wakeUpLock). Writers hold them during their
-- commits. The id is the same in two results only if the session has kept the lock, or has taken it again outside of a writing transaction.
select concat_ws(' ', l.pid, l.classid, l.objid, l.mode, a.backend_xid) as id, l.pid,
       concat_ws(', ', nullif(a.application_name, ''), 'role ' || a.usename) as who
from pg_locks l join pg_stat_activity a on a.pid = l.pid
where l.locktype = 'advisory' and l.granted and l.classid in ({{.notifier_class}}, {{.commit_class}}) and a.datname = current_database()
