{{- /* Whether the mark m may change the event e: the event still belongs to the mark's claim, and no mark has ended that claim.

       Somebody may have set the status to PENDING or FAILED by hand while the event was in flight. That only asks for what the relay is
       doing, so the mark applies. If it did not, nothing would record that a failed event holds its ordering key. But an event that
       somebody has made DEAD or has finished stays as it is. */ -}}
e.claim_id = m.claim_id and e.claim_expires_at is not null and e.status in ('PUBLISHING', 'PENDING', 'FAILED')
