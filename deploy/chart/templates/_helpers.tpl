{{- define "lockdoctor.name" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) }}
{{- $name | trunc 46 | trimSuffix "-" }}
{{- end }}

{{- define "lockdoctor.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "lockdoctor.labels" -}}
{{ include "lockdoctor.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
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
automountServiceAccountToken: false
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
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  seccompProfile:
    type: RuntimeDefault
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
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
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
{{- end }}
