# Checks with a password, a CA, and notifications.
files:
  - { secret: lockdoctor-etcd, path: /etc/etcd-password }
  - { configMap: etcd-ca, path: /etc/etcd-tls }
env:
  - name: LOCKDOCTOR_NOTIFY
    valueFrom: { secretKeyRef: { name: lockdoctor-notify, key: urls } }
check: { args: [--all-clusters] }
persistence: { existingClaim: lockdoctor-history }
networkPolicy: { enabled: true }
global: {}
