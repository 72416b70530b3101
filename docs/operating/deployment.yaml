# lockdoctor serve, with pages and metrics on port 9817 of the service lockdoctor.
# It needs the ConfigMaps, the Secret and the volume of cronjob.yaml. Remove the CronJob there: one volume
# can be mounted on one node only. serve sends no notifications, so alert on its metrics
# (prometheus-rules.yaml), or keep the CronJob and move the history to PostgreSQL.
apiVersion: v1
kind: Service
metadata:
  name: lockdoctor
  labels:
    app.kubernetes.io/name: lockdoctor-serve
spec:
  selector:
    app.kubernetes.io/name: lockdoctor-serve
  ports:
    - name: http
      port: 9817
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lockdoctor-serve
  labels:
    app.kubernetes.io/name: lockdoctor-serve
spec:
  replicas: 1
  # The old pod stops before the new one mounts the history.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: lockdoctor-serve
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockdoctor-serve
    spec:
      restartPolicy: Always
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: serve
          image: lockdoctor:latest
          imagePullPolicy: IfNotPresent  # the default for :latest ignores a locally built image
          command: [lockdoctor]
          args: [serve, --config, /etc/lockdoctor/lockdoctor.toml, --listen, "0.0.0.0:9817"]
          env:
            - name: XDG_STATE_HOME
              value: /var/lib
          ports:
            - name: http
              containerPort: 9817
          # With --web-config and a certificate in that file, both probes need `scheme: HTTPS` below `port`.
          livenessProbe:
            httpGet:
              path: /-/healthy
              port: http
            timeoutSeconds: 5
          # Not /-/ready: while etcd is down, the UI must stay reachable to show why.
          readinessProbe:
            httpGet:
              path: /-/healthy
              port: http
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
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
