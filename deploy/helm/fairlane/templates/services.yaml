# For clients and workers.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fairlane.service" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "fairlane.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 7171, targetPort: https, appProtocol: https}
---
# For the dashboard, which must be reachable without a leader, when no pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fairlane.service" . }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector: {{- include "fairlane.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 7171, targetPort: https, appProtocol: https}
---
# For the nodes, which must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fairlane.service" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "fairlane.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 7171, targetPort: https}
    - {name: raft, port: 7172, targetPort: raft}
