apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "lockdoctor.name" . }}
  labels:
    {{- include "lockdoctor.labels" . | nindent 4 }}
data:
  lockdoctor.toml: |
    {{- .Values.config | nindent 4 }}
{{- if and .Values.persistence.enabled (not .Values.persistence.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "lockdoctor.name" . }}
  labels:
    {{- include "lockdoctor.labels" . | nindent 4 }}
  annotations:
    # Otherwise an upgrade with persistence.enabled=false would delete the history and the journal.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.persistence.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.persistence.size }}
{{- end }}
