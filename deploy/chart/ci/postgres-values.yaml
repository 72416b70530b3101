# Checks and a server on the control plane's nodes, with their history in PostgreSQL.
serve: { enabled: true }
persistence: { enabled: false }
env:
  - name: LOCKDOCTOR_HISTORY
    valueFrom: { secretKeyRef: { name: lockdoctor-history, key: url } }
nodeSelector: { node-role.kubernetes.io/control-plane: "" }
tolerations: [{ key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }]
podAnnotations: { sidecar.istio.io/inject: "false" }
