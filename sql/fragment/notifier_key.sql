{{- /* The key of the notifier's advisory lock. It changes each second, so that a notifier that does not commit silences others only that long. */ -}}
({{.notifier_class}}::bigint << 32) + date_part('epoch', clock_timestamp())::bigint
{{- "" -}}
