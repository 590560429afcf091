{{- /* The key of the notifier's advisory lock. It changes each second, so that a notifier that does not commit can't silence the others for
       long. There are only four keys, so that notifiers do not pile up if commits take longer than a second. */ -}}
({{.notifier_class}}::bigint << 32) + date_part('epoch', clock_timestamp())::bigint % 4
{{- "" -}}
