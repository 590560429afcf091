apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "outbox-relay.name" . }}
  labels:
    {{- include "outbox-relay.labels" . | nindent 4 }}
data:
  config.yaml: |
    {{- (include "outbox-relay.relaySettings" . | fromYaml).config | nindent 4 }}
