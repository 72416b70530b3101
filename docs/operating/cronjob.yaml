# lockdoctor check every five minutes, in the namespace of the etcd that it reads.
# Fill in: the image (deploy/chart/README.md says how to build it), the endpoints, the password, the CA of
# etcd's certificates. The last is a ConfigMap of this file: etcd-ca.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lockdoctor
data:
  lockdoctor.toml: |
    [connection]
    endpoints = ["https://etcd:2379"]
    cacert = "/etc/etcd-tls/ca.crt"
    user = "lockdoctor"
    password_file = "/etc/etcd-password/password"

    [[prefix]]
    prefix = "/my-lock/"
    max_hold = "5m"
---
# The CA that signed etcd's certificates. If etcd has no TLS, remove it with its volume, its mount,
# and cacert above.
apiVersion: v1
kind: ConfigMap
metadata:
  name: etcd-ca
data:
  ca.crt: |
    -----BEGIN CERTIFICATE-----
    change-me
    -----END CERTIFICATE-----
---
# The password is a file: it is not in the pod's description or the process list.
apiVersion: v1
kind: Secret
metadata:
  name: lockdoctor-etcd
type: Opaque
stringData:
  password: change-me
---
# The history: hold times come from comparing runs. 200 MB at most, plus SQLite's own files.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: lockdoctor-history
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 512Mi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: lockdoctor-check
  labels:
    app.kubernetes.io/name: lockdoctor
spec:
  schedule: "*/5 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 120
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      # A nonzero exit status fails the job. Retrying at once would give the same result.
      backoffLimit: 0
      activeDeadlineSeconds: 300
      template:
        metadata:
          labels:
            app.kubernetes.io/name: lockdoctor
        spec:
          restartPolicy: Never
          # With a history in PostgreSQL, set a host name that no other job in that database has.
          # Otherwise an UNKNOWN resolves 15m late.
          # hostname: lockdoctor-production
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: check
              image: lockdoctor:latest
              imagePullPolicy: IfNotPresent  # the default for :latest ignores a locally built image
              command: [lockdoctor]
              args: [check, --config, /etc/lockdoctor/lockdoctor.toml, --notify-unknown]
              env:
                - name: XDG_STATE_HOME
                  value: /var/lib
              resources:
                requests:
                  cpu: 50m
                  memory: 64Mi
                limits:
                  memory: 512Mi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: config
                  mountPath: /etc/lockdoctor
                  readOnly: true
                - name: etcd-tls
                  mountPath: /etc/etcd-tls
                  readOnly: true
                - name: etcd-password
                  mountPath: /etc/etcd-password
                  readOnly: true
                - name: history
                  mountPath: /var/lib/lockdoctor
          volumes:
            - name: config
              configMap:
                name: lockdoctor
            - name: etcd-tls
              configMap:
                name: etcd-ca
            - name: etcd-password
              secret:
                secretName: lockdoctor-etcd
                defaultMode: 0440
            - name: history
              persistentVolumeClaim:
                claimName: lockdoctor-history
