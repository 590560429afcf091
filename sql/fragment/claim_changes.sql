{{- /* What a claim writes. None of these columns is in an index, so that the update can be HOT. */ -}}
status = 'PUBLISHING', attempts = attempts + 1, claim_id = @claim_id::uuid, claimed_by = @claimed_by::int, claimed_at = now(),
    claim_expires_at = clock_timestamp() + @lease::interval
