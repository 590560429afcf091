{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "outbox-relay.name" . }}
  labels:
    {{- merge (include "outbox-relay.labels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "outbox-relay.selector" . | nindent 6 }}
  endpoints:
    - port: http
{{- end }}
