{{- if .Values.check.enabled }}
{{- if and .Values.serve.enabled .Values.persistence.enabled }}
{{- fail "check and serve cannot share a volume: set persistence.enabled=false and keep the history in PostgreSQL, or set check.enabled=false (serve sends no notifications)" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "lockdoctor.name" . }}-check
  labels:
    {{- include "lockdoctor.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.check.schedule | quote }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 120
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      # A nonzero exit status fails the job. Retrying at once would give the same result.
      backoffLimit: 0
      activeDeadlineSeconds: {{ .Values.check.deadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "lockdoctor.podLabels" (dict "root" . "component" "check") | nindent 12 }}
          {{- with .Values.podAnnotations }}
          annotations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          {{- /*
          With a history in PostgreSQL, only the host that reported an UNKNOWN resolves it at once, so all checks need one name.
          Releases that share a database need different names, even in different Kubernetes clusters. Otherwise they look like one
          job whose endpoints were edited, and suppress each other's notifications.
          */}}
          hostname: {{ include "lockdoctor.name" . | replace "." "-" }}-check-{{ list .Release.Namespace .Values.config | toJson | sha256sum | trunc 8 }}
          {{- $args := list "check" "--config" "/etc/lockdoctor/lockdoctor.toml" "--notify-unknown" }}
          {{- if not .Values.persistence.enabled }}
          {{- /* Unless a Secret names a database, every check is a first run, which would be OK during a leak. */}}
          {{- $args = append $args "--first-run-unknown" }}
          {{- end }}
          {{- $args = concat $args .Values.check.args }}
          {{- include "lockdoctor.pod" (dict "root" . "args" $args "resources" .Values.check.resources) | nindent 10 }}
{{- end }}
