{{- /* Whether an event may have killed the relays that claimed it: takeovers have cost it two attempts, or one and only one is left. */ -}}
(lease_expiries >= 2 or lease_expiries = 1 and attempts + 1 >= @max_attempts)
