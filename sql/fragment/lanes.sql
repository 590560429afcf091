{{- /* A row for each lane of the index events_due, with the position of its first event (in_lane.sql). */ -}}
unnest(@lanes::text[], @due_froms::timestamptz[], @due_sequences::bigint[]) as l (lane, due_from, due_sequence)
