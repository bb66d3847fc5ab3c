{{- define "fairlane.ingressAnnotations" -}}
nginx.ingress.kubernetes.io/backend-protocol: HTTPS
nginx.ingress.kubernetes.io/default-backend: {{ include "fairlane.service" . }}-dashboard # while no pod is ready
nginx.ingress.kubernetes.io/proxy-body-size: "0" # the nodes limit each request
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
nginx.ingress.kubernetes.io/proxy-read-timeout: "600"
nginx.ingress.kubernetes.io/proxy-send-timeout: "600"
{{- end }}
{{- if .Values.ingress.enabled }}
{{- $host := required "ingress.host is not set: specify the public host name" .Values.ingress.host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "fairlane.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
  annotations: {{- mergeOverwrite (include "fairlane.ingressAnnotations" . | fromYaml) .Values.ingress.annotations | toYaml | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      secretName: {{ quote .Values.ingress.tlsSecret }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ include "fairlane.service" . }}, port: {name: https}}
{{- end }}
