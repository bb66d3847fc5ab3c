{{- if .Values.tls.issuerRef.name }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "fairlane.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
spec:
  secretName: {{ include "fairlane.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ include "fairlane.name" . | quote }}
  uris: ["fairlane://{{ .Values.clusterName }}/node"]
  dnsNames: {{ include "fairlane.hosts" . | splitList "," | toJson }}
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
{{- end }}
