{{- if .Values.serve.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockdoctor.name" . }}
  labels:
    {{- include "lockdoctor.labels" . | nindent 4 }}
spec:
  {{- with .Values.service.type }}
  type: {{ . }}
  {{- end }}
  selector:
    {{- include "lockdoctor.selector" . | nindent 4 }}
    app.kubernetes.io/component: serve
  ports:
    - name: http
      port: {{ .Values.service.port }}
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "lockdoctor.name" . }}-serve
  labels:
    {{- include "lockdoctor.labels" . | nindent 4 }}
spec:
  replicas: 1
  # The old pod stops before the new one mounts the history.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "lockdoctor.selector" . | nindent 6 }}
      app.kubernetes.io/component: serve
  template:
    metadata:
      labels:
        {{- include "lockdoctor.podLabels" (dict "root" . "component" "serve") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Always
      {{- $args := concat (list "serve" "--config" "/etc/lockdoctor/lockdoctor.toml" "--listen" "0.0.0.0:9817") .Values.serve.args }}
      {{- include "lockdoctor.pod" (dict "root" . "args" $args "resources" .Values.serve.resources "serves" true) | nindent 6 }}
{{- end }}
