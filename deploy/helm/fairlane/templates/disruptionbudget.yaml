apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "fairlane.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "fairlane.selector" . | nindent 6 }}
