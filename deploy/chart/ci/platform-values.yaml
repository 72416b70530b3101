# Checks and a server, adapted to a platform's conventions.
serve: { enabled: true }
persistence: { enabled: false }
nameOverride: locks
fullnameOverride: etcd-locks
podLabels: { team: storage }
serviceAccount: { create: true, annotations: { example.org/role: locks } }
podSecurityContext: { runAsUser: 20000 }
securityContext: { readOnlyRootFilesystem: false }
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/os, operator: In, values: [linux] }] }]
files: [{ configMap: etcd-ca, path: /etc/etcd-tls }]
volumes: [{ name: reports, emptyDir: {} }]
volumeMounts: [{ name: reports, mountPath: /reports }]
envFrom: [{ secretRef: { name: lockdoctor-env } }]
service: { type: NodePort, port: 80 }
