{{- /* --reuse-values omits every default that the release's previous chart did not have. */}}
{{- $route := .Values.httpRoute | default dict }}
{{- if $route.enabled }}
{{- $service := include "fairlane.service" . }}
{{- if not $route.parentRefs }}
{{- fail "httpRoute.parentRefs is not set: name a Gateway, as in --set 'httpRoute.parentRefs[0].name=public'" }}
{{- end }}
{{- if and (include "fairlane.tlsSecret" .) (not $route.caConfigMap) }}
{{- fail "httpRoute.caConfigMap is not set: name a ConfigMap whose entry \"ca.crt\" holds the CA of the nodes' certificate" }}
{{- end }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "fairlane.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
spec:
  parentRefs: {{ toJson $route.parentRefs }}
  hostnames: [{{ required "httpRoute.host is not set: specify the public host name" $route.host | quote }}]
  rules:
    # The dashboard uses the API's paths, so only a browser's headers identify its requests.
    - matches:
        - path: {type: Exact, value: /}
        - path: {type: PathPrefix, value: /}
          headers: [{type: Exact, name: Sec-Fetch-Site, value: same-origin}]
        - path: {type: PathPrefix, value: /}
          headers: [{type: Exact, name: Sec-Fetch-Mode, value: navigate}]
      backendRefs: [{group: "", kind: Service, name: {{ $service }}-dashboard, port: 7171, weight: 1}]
      timeouts: {request: 0s} # streams have no end
    - matches:
        - path: {type: PathPrefix, value: /}
      backendRefs: [{group: "", kind: Service, name: {{ $service }}, port: 7171, weight: 1}]
      timeouts: {request: 0s}
{{- /* Some Gateways allow only one target per policy. */}}
{{- range list $service (printf "%s-dashboard" $service) }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" $ | nindent 4 }}
spec:
  targetRefs: [{group: "", kind: Service, name: {{ . }}, sectionName: https}]
  validation:
    hostname: {{ include "fairlane.serviceHost" $ }}
    caCertificateRefs: [{group: "", kind: ConfigMap, name: {{ $route.caConfigMap | default (include "fairlane.caSecret" $) | quote }}}]
{{- end }}
{{- end }}
