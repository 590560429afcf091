{{- if .Values.migration.enabled }}
{{- $settings := include "outbox-relay.migrationSettings" . | fromYaml }}
{{- $labels := set (include "outbox-relay.labels" . | fromYaml) "app.kubernetes.io/component" "migration" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "outbox-relay.name" . }}-migration
  labels:
    {{- toYaml $labels | nindent 4 }}
  {{- with .Values.migration.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  backoffLimit: 3 # so that Helm reports a failure, and not only that it has waited for too long
  template:
    metadata:
      labels:
        {{- merge $labels (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        # The config file is here, because a hook runs before the release's ConfigMap and ServiceAccount exist.
        outbox-relay/config: |
          {{- $settings.config | nindent 10 }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "outbox-relay.pod" . | nindent 6 }}
      {{- if not .Values.serviceAccount.create }}
      serviceAccountName: {{ include "outbox-relay.serviceAccount" . }}
      {{- end }}
      restartPolicy: Never # so that the pods remain, and their logs with the errors
      containers:
        - name: migration
          {{- include "outbox-relay.container" . | nindent 10 }}
          args: [migrate]
      volumes:
        - name: settings
          projected:
            sources:
              - downwardAPI:
                  items:
                    - path: config.yaml
                      fieldRef:
                        fieldPath: metadata.annotations['outbox-relay/config']
              {{- with $settings.sources }}
              {{- toYaml . | nindent 14 }}
              {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
