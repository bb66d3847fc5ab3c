{{/* Kubernetes appends 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "fairlane.name" -}}
{{- ternary .Release.Name (printf "%s-fairlane" .Release.Name) (contains "fairlane" .Release.Name) | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "fairlane.selector" -}}
app.kubernetes.io/name: fairlane
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "fairlane.labels" -}}
{{ include "fairlane.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The headless Service. Each pod has a name below it. */}}
{{- define "fairlane.nodesHost" -}}
{{ include "fairlane.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "fairlane.serviceHost" -}}
{{ include "fairlane.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The DNS names in a node's certificate, separated by commas. localhost is for port forwarding. */}}
{{- define "fairlane.hosts" -}}
{{- $name := include "fairlane.name" . -}}
{{- $service := include "fairlane.serviceHost" . -}}
{{- $hosts := list $name (printf "%s.%s" $name .Release.Namespace) $service (printf "%s.%s" $service .Values.clusterDomain) -}}
{{- concat $hosts (list (printf "*.%s" (include "fairlane.nodesHost" .)) "localhost") .Values.tls.extraHosts | join "," -}}
{{- end }}

{{/* The Secret with the nodes' certificate. Empty: each pod issues its own. */}}
{{- define "fairlane.tlsSecret" -}}
{{- if and .Values.tls.issuerRef.name .Values.tls.existingSecret -}}
{{- fail "tls.issuerRef.name and tls.existingSecret cannot be used together: set one of them to an empty string" -}}
{{- else if .Values.tls.issuerRef.name -}}
{{ include "fairlane.name" . }}-tls
{{- else -}}
{{ .Values.tls.existingSecret }}
{{- end -}}
{{- end }}

{{/* A Secret with the entry ca.crt. */}}
{{- define "fairlane.caSecret" -}}
{{ include "fairlane.tlsSecret" . | default (printf "%s-ca" (include "fairlane.name" .)) }}
{{- end }}

{{- define "fairlane.adminSecret" -}}
{{ .Values.adminKey.existingSecret | default (printf "%s-admin" (include "fairlane.name" .)) }}
{{- end }}

{{- define "fairlane.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
