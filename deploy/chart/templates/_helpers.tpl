{{/*
`helm upgrade --reuse-values` ignores this chart's values.yaml. So a value that the last release lacks needs its default
in the template.
*/}}

{{- define "lockdoctor.appName" -}}
{{- .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "lockdoctor.name" -}}
{{- $app := include "lockdoctor.appName" . }}
{{- $name := contains $app .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $app) }}
{{- .Values.fullnameOverride | default $name | trunc 46 | trimSuffix "-" }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "lockdoctor.serviceAccountName" -}}
{{- if or .Values.serviceAccount.create .Values.serviceAccount.name }}
{{- .Values.serviceAccount.name | default (include "lockdoctor.name" .) }}
{{- end }}
{{- end }}

{{- define "lockdoctor.selector" -}}
app.kubernetes.io/name: {{ include "lockdoctor.appName" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "lockdoctor.labels" -}}
{{ include "lockdoctor.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The labels of a pod. Takes `root` and `component`. podLabels cannot replace the labels that selectors match. */}}
{{- define "lockdoctor.podLabels" -}}
{{ include "lockdoctor.selector" .root }}
app.kubernetes.io/component: {{ .component }}
{{- with omit (.root.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "lockdoctor.podSecurityContext" -}}
runAsNonRoot: true
runAsUser: 10001
runAsGroup: 10001
fsGroup: 10001
seccompProfile:
  type: RuntimeDefault
{{- end }}

{{- define "lockdoctor.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{/* Merges `values` over the template that `defaults` names. A null removes a field. */}}
{{- define "lockdoctor.merge" -}}
{{- $merged := mergeOverwrite (include .defaults . | fromYaml) (.values | default dict) }}
{{- range $field, $value := .values }}
{{- if kindIs "invalid" $value }}
{{- $merged = omit $merged $field }}
{{- end }}
{{- end }}
{{- toYaml $merged }}
{{- end }}

{{/*
A probe of the server. With a web file, it connects only, unless serve.tls states that the file has a certificate:
Kubernetes does not ask again over HTTPS, and would restart the pod for ever.
*/}}
{{- define "lockdoctor.probe" -}}
{{- if and (regexMatch "--web-config" (join " " .Values.serve.args)) (not .Values.serve.tls) -}}
tcpSocket:
  port: http
{{- else -}}
httpGet:
  path: /-/healthy
  port: http
  scheme: {{ .Values.serve.tls | ternary "HTTPS" "HTTP" }}
{{- end }}
timeoutSeconds: 5
{{- end }}

{{/* The pod of a check and of the server. Takes the root as `root`, and `args`, `resources`, `serves`. */}}
{{- define "lockdoctor.pod" -}}
{{- $root := .root }}
{{- with include "lockdoctor.serviceAccountName" $root }}
serviceAccountName: {{ . | quote }}
{{- end }}
automountServiceAccountToken: {{ $root.Values.serviceAccount.automount }}
enableServiceLinks: false
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $root.Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $root.Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $root.Values.affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- include "lockdoctor.merge" (dict "defaults" "lockdoctor.podSecurityContext" "values" $root.Values.podSecurityContext) | nindent 2 }}
containers:
  - name: lockdoctor
    image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}"
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    args:
      {{- toYaml .args | nindent 6 }}
    env:
      - name: XDG_STATE_HOME
        value: /var/lib
      {{- with $root.Values.env }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    {{- with $root.Values.envFrom }}
    envFrom:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- if .serves }}
    ports:
      - name: http
        containerPort: 9817
    livenessProbe:
      {{- include "lockdoctor.probe" $root | nindent 6 }}
    # Not /-/ready: while etcd is down, the UI must stay reachable to show why.
    readinessProbe:
      {{- include "lockdoctor.probe" $root | nindent 6 }}
    {{- end }}
    resources:
      {{- toYaml .resources | nindent 6 }}
    securityContext:
      {{- include "lockdoctor.merge" (dict "defaults" "lockdoctor.securityContext" "values" $root.Values.securityContext) | nindent 6 }}
    volumeMounts:
      - name: config
        mountPath: /etc/lockdoctor
        readOnly: true
      - name: state
        mountPath: /var/lib/lockdoctor
      - name: tmp
        mountPath: /tmp
      {{- range $number, $file := $root.Values.files }}
      - name: files-{{ $number }}
        mountPath: {{ $file.path }}
        readOnly: true
      {{- end }}
      {{- with $root.Values.volumeMounts }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "lockdoctor.name" $root }}
  - name: state
    {{- if $root.Values.persistence.enabled }}
    persistentVolumeClaim:
      claimName: {{ $root.Values.persistence.existingClaim | default (include "lockdoctor.name" $root) }}
    {{- else }}
    emptyDir: {}
    {{- end }}
  - name: tmp
    emptyDir: {}
  {{- range $number, $file := $root.Values.files }}
  - name: files-{{ $number }}
    {{- if $file.secret }}
    secret:
      secretName: {{ $file.secret }}
      defaultMode: 0440
    {{- else }}
    configMap:
      name: {{ $file.configMap }}
    {{- end }}
  {{- end }}
  {{- with $root.Values.volumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
