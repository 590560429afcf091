{{- /* Whether the owner of the term @term may claim an event that it has found. A claim of another term is over, whatever its lease says.
       @skipped_ids are events that the owner could not lock or change, and tries again by their ids. */ -}}
(status in ('PENDING', 'FAILED') or status = 'PUBLISHING' and (term is distinct from @term::bigint or claim_expires_at < now()))
  and id <> all (@skipped_ids::uuid[])
