{{/* Kubernetes appends 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "fairlane.name" -}}
{{- ternary .Release.Name (printf "%s-fairlane" .Release.Name) (contains "fairlane" .Release.Name) | replace "." "-" | trunc 52 | trimAll "-" -}}
{{- end }}

{{/*
The name of the clients' Service, and the prefix of the others. Most Kubernetes versions reject one
that starts with a digit. A release whose cluster has accepted it keeps it.
*/}}
{{- define "fairlane.service" -}}
{{- $name := include "fairlane.name" . -}}
{{- if and (regexMatch "^[0-9]" $name) (not (lookup "v1" "Service" .Release.Namespace $name)) -}}
{{- $name = printf "fairlane-%s" (trimSuffix "-fairlane" $name) | trunc 52 | trimAll "-" -}}
{{- end -}}
{{- $name -}}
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
{{- $host := printf "%s-nodes.%s.svc.%s" (include "fairlane.service" .) .Release.Namespace .Values.clusterDomain -}}
{{- $pod := printf "%s-0.%s" (include "fairlane.name" .) $host -}}
{{- if gt (len $pod) 253 -}}
{{- fail (printf "the pod's DNS name %s has %d characters, and DNS allows 253: choose a shorter release name or namespace" $pod (len $pod)) -}}
{{- end -}}
{{- $host -}}
{{- end }}

{{- define "fairlane.serviceHost" -}}
{{ include "fairlane.service" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The DNS names in a node's certificate, separated by commas. localhost is for port forwarding. */}}
{{- define "fairlane.hosts" -}}
{{- $name := include "fairlane.service" . -}}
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

{{/* Helm stores numbers as floats, which lose the 0 of 1.10 and the digits beyond the 15th. */}}
{{- define "fairlane.tag" -}}
{{- $tag := .Values.image.tag -}}
{{- if kindIs "string" $tag -}}
{{- $tag -}}
{{- else if regexMatch "^[0-9]{1,15}$" (toJson $tag) -}}
{{- toJson $tag -}}
{{- else -}}
{{- fail (printf "image.tag was read as the number %s, which may have lost digits: put the tag in quotes, or use --set-string" (toJson $tag)) -}}
{{- end -}}
{{- end }}

{{- define "fairlane.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "fairlane.tag" .) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The settings that the nodes' and the gateway's pods share. */}}
{{- define "fairlane.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
