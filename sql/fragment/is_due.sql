{{- /* Whether an event in the index events_due is due. The search begins at @due_from and @due_sequence. Earlier entries are left over from
       events that no longer wait, because vacuum can't remove them while an old snapshot is open. */ -}}
waits_for in ('time', 'destination') and (available_at, sequence) >= (@due_from::timestamptz, @due_sequence::bigint) and available_at <= now()
