{{- /* One row that says how far a claim has to look behind the frontier. Transactions that were open during the last claim, and have ended
       since, may have committed events there. sequence and time are the lowest that such an event can have; null if none has ended. */ -}}
select min(sequence) as sequence, min(time) as time
  from unnest(@open_xids::xid8[], @open_sequences::bigint[], @open_times::timestamptz[]) as o (xid, sequence, time)
  where pg_visible_in_snapshot(xid, pg_current_snapshot())
