{{- /* Whether an event is in a lane, that is, in the part of the index events_due with one value of waits_for. The argument is the
       prefix of lane, due_from and due_sequence: "@" for parameters, or the name of a row. The search begins at this position.
       Earlier entries are left over from events that no longer wait, because vacuum can't remove them while an old snapshot is open. */ -}}
waits_for in ('claim', 'time', 'schedule', 'destination', 'capacity') and waits_for = {{.}}lane and (available_at, sequence) operator(pg_catalog.>=) ({{.}}due_from, {{.}}due_sequence)
