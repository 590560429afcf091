{{- /* The columns that each claim sets. None of them is in an index, so that the update can be HOT. */ -}}
status = 'PUBLISHING', claim_id = @claim_id::uuid, term = @term::bigint, claimed_at = now(), claim_expires_at = now() + @lease::interval
