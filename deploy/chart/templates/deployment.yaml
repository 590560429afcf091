{{- include "outbox-relay.checkGrace" . }}
{{- $settings := include "outbox-relay.relaySettings" . | fromYaml -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "outbox-relay.name" . }}
  labels:
    {{- include "outbox-relay.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "outbox-relay.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "outbox-relay.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ $settings.config | sha256sum }} # so that other settings restart the relays
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "outbox-relay.pod" . | nindent 6 }}
      serviceAccountName: {{ include "outbox-relay.serviceAccount" . }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "outbox-relay.selector" . | nindent 14 }}
        {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      containers:
        - name: outbox-relay
          {{- include "outbox-relay.container" . | nindent 10 }}
          args: [run]
          ports:
            - name: http
              containerPort: 9180
          # The relay answers this even if PostgreSQL and RabbitMQ are down, because a restart would not help.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            timeoutSeconds: 5
      volumes:
        # Kubernetes updates these files when a Secret changes, and the relay reads a URL again for each new connection.
        - name: settings
          projected:
            sources:
              - configMap:
                  name: {{ include "outbox-relay.name" . }}
              {{- with $settings.sources }}
              {{- toYaml . | nindent 14 }}
              {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
