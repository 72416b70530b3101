# README.md describes the values. values.schema.json refuses unknown ones.

image:
  repository: lockdoctor # build it from deploy/Containerfile
  tag: "" # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}
podLabels: {}

# Merged over the defaults in templates/_helpers.tpl. A null removes a field.
podSecurityContext: {}
securityContext: {}

serviceAccount:
  create: false
  automount: false
  annotations: {}
  name: "" # without create, an existing account

# lockdoctor.toml: docs/operating/lockdoctor.toml has every key.
config: |
  [connection]
  endpoints = ["http://etcd:2379"]

  [[prefix]]
  prefix = "/my-lock/"
  max_hold = "5m"

# Files for this configuration, such as a CA and a password: each a Secret or a ConfigMap.
files: []
# - secret: lockdoctor-etcd
#   path: /etc/etcd-password

# Further variables, such as LOCKDOCTOR_NOTIFY (for the checks) from a Secret.
env: []
envFrom: []

# Further volumes, such as certificates from a CSI driver.
volumes: []
volumeMounts: []

# The history in a volume. Without it or PostgreSQL, each check is a first run, and reports UNKNOWN.
persistence:
  enabled: true
  existingClaim: ""
  storageClassName: ""
  size: 512Mi

# A check every five minutes.
check:
  enabled: true
  schedule: "*/5 * * * *"
  args: [] # in addition to --notify-unknown
  deadlineSeconds: 300
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }

# A server with pages and metrics. It sends no notifications: keep the checks, or enable prometheusRule.
serve:
  enabled: false
  args: []
  tls: false # true if the file of --web-config has a certificate, and clients need none
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }

# The server's Service.
service:
  type: "" # ClusterIP
  port: 9817

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  endpoint: {} # with a web file: scheme, tlsConfig, basicAuth
prometheusRule:
  enabled: false
  labels: {}
  docsUrl: "" # your copy of docs/, for the links to the runbook

networkPolicy:
  enabled: false
  etcdPorts: [2379]
  extraEgress: [] # such as Alertmanager, or a chat
