{{- /*
Converts settings in which each file is given as {secret, key}. The result is YAML: "config" is the config file, with paths instead, and
"sources" are the sources of the projected volume that has these files. A file is named after its Secret and key, because outboxes share
connections only if they name the same file.
*/ -}}
{{- define "outbox-relay.mount" -}}
{{- $config := deepCopy .settings }}
{{- $files := dict }}
{{- if .databaseCA.secret }}
{{- $_ := set $files "database-ca" .databaseCA }}
{{- end }}
{{- range $settings := prepend ($config.outboxes | default list) $config }}
{{- range $name, $from := $settings }}
{{- if hasSuffix "-file" $name }}
{{- $_ := unset $settings $name }}
{{- if $from.secret }}
{{- $file := printf "%s_%s" $from.secret (required (printf "the Secret %s for %s needs a key" $from.secret $name) $from.key) }}
{{- $_ := set $files $file $from }}
{{- $_ := set $settings $name (printf "/etc/outbox-relay/%s" $file) }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
config: {{ toYaml $config | toJson }}
sources:
{{- range $file, $from := $files }}
  - secret:
      name: {{ $from.secret | quote }}
      items:
        - key: {{ $from.key | quote }}
          path: {{ $file }}
{{- end }}
{{- end }}

{{- /* The settings of the relays, as outbox-relay.mount returns them. */ -}}
{{- define "outbox-relay.relaySettings" -}}
{{- $settings := mergeOverwrite (deepCopy (.Values.config | default dict)) .Values.secrets (dict "http-addr" ":9180") }}
{{- include "outbox-relay.mount" (dict "settings" $settings "databaseCA" .Values.databaseCA) }}
{{- end }}

{{- /* The same for the migration, which gets only the schemas and their databases. */ -}}
{{- define "outbox-relay.migrationSettings" -}}
{{- $config := .Values.config | default dict }}
{{- $settings := include "outbox-relay.migrationURL" (list .Values.secrets .Values.migration.databaseURL) | fromYaml | merge (pick $config "schema") }}
{{- $owners := deepCopy (.Values.migration.databaseURLs | default dict) }}
{{- range $config.outboxes }}
{{- $outbox := include "outbox-relay.migrationURL" (list . (get $owners .name)) | fromYaml | merge (pick . "name" "schema") }}
{{- $_ := set $settings "outboxes" (append ($settings.outboxes | default list) $outbox) }}
{{- $_ := unset $owners .name }}
{{- end }}
{{- range $name, $_ := $owners }}
{{- fail (printf "migration.databaseURLs has %s, which is not in config.outboxes" $name) }}
{{- end }}
{{- include "outbox-relay.mount" (dict "settings" $settings "databaseCA" .Values.databaseCA) }}
{{- end }}

{{- /*
Chooses the migration's database URL, given a list of the relay's files and the owner's URL. The owner's is preferred. Next is the
listener's, because it is set if the database URL leads to a pooler, which a migration can't use.
*/ -}}
{{- define "outbox-relay.migrationURL" -}}
{{- $url := dict }}
{{- range list (get (first .) "database-url-file") (get (first .) "listen-url-file") (last .) }}
{{- if and . .secret }}
{{- $url = . }}
{{- end }}
{{- end -}}
database-url-file: {{ toJson $url }}
{{- end }}
