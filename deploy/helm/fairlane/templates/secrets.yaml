{{- /*
Generated secrets are read back on an upgrade, and outlive the release as its volumes do. They are
immutable, so a tool that renders without access to the cluster gets an error instead of replacing them.
*/}}
{{- $name := include "fairlane.name" . }}
{{- $secrets := dict }}
{{- if not .Values.adminKey.existingSecret }}
{{- $_ := set $secrets "admin" (dict "key" (printf "flk_%s" (randAlphaNum 43) | b64enc)) }}
{{- end }}
{{- if not .Values.gossip.existingSecret }}
{{- $_ := set $secrets "gossip" (dict "keys" (randBytes 32 | b64enc)) }}
{{- end }}
{{- if not (include "fairlane.tlsSecret" .) }}
{{- $ca := genCAWithKey (printf "Fairlane %s" .Values.clusterName | trunc 64) 3650 (genPrivateKey "ecdsa") }}
{{- $_ := set $secrets "ca-key" (dict "ca.pem" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key)) }}
{{- end }}
{{- range $suffix, $generated := $secrets }}
{{- $stored := (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $suffix)).data }}
{{- if and (not $stored) (ne $suffix "admin") (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name) }}
{{- fail (printf "the Secret %s-%s does not exist, and the running nodes would reject a new one. Restore it, or pass the values of the previous revision. To replace it with downtime, first run: kubectl delete statefulset %s --cascade=foreground" $name $suffix $name) }}
{{- end }}
{{- $_ := set $secrets $suffix ($stored | default $generated) }}
{{- end }}
{{- with get $secrets "ca-key" }}
{{- $_ := set $secrets "ca" (dict "ca.crt" (get . "ca.pem")) }}
{{- end }}
{{- range $suffix, $data := $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $suffix }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" $ | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data: {{ toJson $data }}
{{- end }}
{{- $route := .Values.httpRoute | default dict }}
{{- if and $route.enabled (not $route.caConfigMap) $secrets.ca }}
---
# A Gateway need not accept a CA certificate in a Secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-ca
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
data:
  ca.crt: {{ get $secrets.ca "ca.crt" | b64dec | quote }}
{{- end }}
