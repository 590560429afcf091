{{- /* Whether an event may have killed the relays that claimed it: its lease has expired twice, or once with only one attempt left. */ -}}
(lease_expiries >= 2 or lease_expiries = 1 and attempts + 1 >= @max_attempts)
