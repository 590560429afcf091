{{- /* At most 53 characters, so that the name of the migration's Job has at most 63. */ -}}
{{- define "outbox-relay.name" -}}
{{- $name := .Values.nameOverride | default .Chart.Name }}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- .Values.fullnameOverride | default $full | trunc 53 | trimSuffix "-" }}
{{- end }}

{{- define "outbox-relay.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "outbox-relay.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{- define "outbox-relay.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: relay
{{- end }}

{{- /* Where labels are merged, the chart's own ones win, because selectors depend on them. */ -}}
{{- define "outbox-relay.labels" -}}
{{- $origin := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service
  "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") }}
{{- merge (include "outbox-relay.selector" . | fromYaml) $origin (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- /* The fields that the pods of the relay and of the migration have in common. */ -}}
{{- define "outbox-relay.pod" -}}
automountServiceAccountToken: {{ .Values.serviceAccount.automount }}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "outbox-relay.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
env:
  # Not a flag, so that commands such as `kubectl exec … outbox-relay status` use the same settings.
  - name: OUTBOX_CONFIG
    value: /etc/outbox-relay/config.yaml
  {{- if .Values.databaseCA.secret }}
  - name: PGSSLMODE
    value: verify-full
  - name: PGSSLROOTCERT
    value: /etc/outbox-relay/database-ca
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
volumeMounts:
  - name: settings
    mountPath: /etc/outbox-relay
    readOnly: true
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
{{- end }}

{{- /* Fails if Kubernetes would kill a relay that still waits for confirms. Templates can parse a duration only by adding it to a date. */ -}}
{{- define "outbox-relay.checkGrace" -}}
{{- $grace := dig "grace" "20s" (.Values.config | default dict) | toString }}
{{- $seconds := toDate "2006Z07" "1970Z" | mustDateModify $grace | unixEpoch | int }}
{{- if ge $seconds (int .Values.terminationGracePeriodSeconds) }}
{{- fail (printf "terminationGracePeriodSeconds (%v) must be longer than config.grace (%s)" .Values.terminationGracePeriodSeconds $grace) }}
{{- end }}
{{- end }}
