# The values of the chart, with their defaults. README.md explains how to use them.

# Settings of the relay, by the names of the flags that `outbox-relay run --help` lists, such as `scan-interval: 2s`. They are stored in a
# ConfigMap. Settings with passwords and tokens belong in `secrets`. In an entry of the list `outboxes`, give each file as in `secrets`.
config: {}

# Settings that name a file. The chart mounts the key of the Secret as this file. An empty name of the Secret leaves the setting out. The
# other settings that you can add are listen-url-file, viewer-token-file, amqp-ca-file, amqp-cert-file and amqp-key-file.
secrets:
  database-url-file: {secret: outbox-relay, key: database-url}
  amqp-url-file: {secret: outbox-relay, key: amqp-url}
  # The token for operators. Without this and viewer-token-file, the operations page and the API are off.
  api-token-file: {secret: outbox-relay, key: api-token}

# The certificate authority of PostgreSQL. If a Secret is set, the relay connects only to a server whose certificate is valid, unless the
# URL has an sslmode of its own.
databaseCA: {secret: "", key: ca.crt}

# A Job that creates or upgrades the schema before the relays are installed or upgraded.
migration:
  enabled: true
  # The database URL of the schema's owner. If empty, the relay's URL is used.
  databaseURL: {secret: "", key: ""}
  # The same for entries of config.outboxes, by their names.
  databaseURLs: {}
  # These annotations run the Job as a hook of Helm. Argo CD understands them, too.
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded

# One relay owns the outbox. The others stand by, and one of them takes over within seconds.
replicas: 2

# By default, the image must be on the nodes already. If it is in a registry, set `repository`, such as registry.example.com/outbox-relay.
image:
  repository: outbox-relay
  tag: "" # if empty, the chart's appVersion
  digest: "" # sha256:…; if set, it selects the image, whatever the tag is
  pullPolicy: IfNotPresent
imagePullSecrets: []

resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 256Mi} # raise it if you raise the setting `max-event-bytes`

# How long a relay has to stop before Kubernetes kills it. It must be longer than the setting `grace`, which is 20s by default.
terminationGracePeriodSeconds: 30

nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: [] # if empty, the relays are spread over nodes if possible

nameOverride: ""
fullnameOverride: ""
commonLabels: {}

# The migration runs before the chart creates a ServiceAccount. So it uses `name` only if `create` is false, and else the namespace's default.
serviceAccount:
  create: true
  name: ""
  annotations: {}
  automount: false # the relay does not use Kubernetes' API

# For the pods of the relays and of the migration.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podSecurityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Lets the eviction of pods, such as for the upgrade of nodes, stop only one relay at a time.
podDisruptionBudget:
  enabled: true

# For the Prometheus Operator. The labels are those by which your Prometheus selects such resources.
serviceMonitor:
  enabled: false
  labels: {}
# The alerts are for all relays in Prometheus, so enable them in one release only.
prometheusRule:
  enabled: false
  labels: {}
