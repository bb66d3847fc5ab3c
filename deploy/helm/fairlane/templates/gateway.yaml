{{- /* These repeat values.yaml, which --reuse-values ignores in an upgrade from an older chart. */}}
{{- define "fairlane.gatewayDefaults" -}}
replicas: 2
queue: llm
graceSeconds: 900
resources:
  requests: {cpu: 100m, memory: 128Mi}
podAnnotations: {}
service: {type: ClusterIP, annotations: {}}
{{- end }}
{{- if (.Values.gateway).enabled }}
{{- $gateway := mergeOverwrite (include "fairlane.gatewayDefaults" . | fromYaml) .Values.gateway }}
{{- if and $gateway.tlsSecret (eq $gateway.tlsSecret (include "fairlane.tlsSecret" .)) }}
{{- fail "gateway.tlsSecret names the nodes' Secret, whose private key grants full access to the cluster: give the gateway its own certificate" }}
{{- end }}
{{- $name := printf "%s-gateway" (include "fairlane.name" .) }}
{{- /* The nodes' selector is immutable and has no component, so the name label must differ. */}}
{{- $selector := set (include "fairlane.selector" . | fromYaml) "app.kubernetes.io/name" "fairlane-gateway" }}
{{- $labels := mergeOverwrite (include "fairlane.labels" . | fromYaml) $selector }}
{{- $scheme := empty $gateway.tlsSecret | ternary "http" "https" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ $gateway.replicas }}
  selector:
    matchLabels: {{ toJson $selector }}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: {{ toJson $labels }}
      annotations: {{ toJson $gateway.podAnnotations }}
    spec:
      {{- include "fairlane.pod" . | nindent 6 }}
      # In addition to --grace: 10 s for preStop, 5 s to cancel the remaining jobs, and a margin.
      terminationGracePeriodSeconds: {{ add $gateway.graceSeconds 20 }}
      containers:
        - name: gateway
          {{- include "fairlane.container" . | nindent 10 }}
          resources: {{ toJson $gateway.resources }}
          args:
            - gateway
            - --listen=0.0.0.0:7180
            - {{ printf "--queue=%s" $gateway.queue | quote }}
            - --grace={{ int $gateway.graceSeconds }}s
            {{- if $gateway.tlsSecret }}
            - --listen-cert=/etc/fairlane/tls/tls.crt
            - --listen-key=/etc/fairlane/tls/tls.key
            {{- end }}
            {{- range $gateway.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - {name: FAIRLANE_ENDPOINTS, value: "https://{{ include "fairlane.serviceHost" . }}:7171"}
            - {name: FAIRLANE_TLS_CA, value: /etc/fairlane/ca/ca.crt}
          ports:
            - {name: api, containerPort: 7180}
          livenessProbe:
            httpGet: {path: /healthz, port: api, scheme: {{ upper $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # an election must not take every pod out of the Service
            httpGet: {path: /readyz, port: api, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 6
          {{- /* Earlier versions have no sleep action, and the image has no sleep command. */}}
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          lifecycle:
            preStop: # keep accepting connections until every proxy has removed this pod
              sleep: {seconds: 10}
          {{- end }}
          volumeMounts:
            - {name: ca, mountPath: /etc/fairlane/ca, readOnly: true}
            {{- if $gateway.tlsSecret }}
            - {name: tls, mountPath: /etc/fairlane/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: ca # only this entry, because the Secret may also hold the nodes' private key
          secret: {secretName: {{ include "fairlane.caSecret" . | quote }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- with $gateway.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
            items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "fairlane.service" . }}-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
  annotations: {{ toJson $gateway.service.annotations }}
spec:
  type: {{ $gateway.service.type }}
  selector: {{ toJson $selector }}
  ports:
    - {name: api, port: 7180, targetPort: api, appProtocol: {{ $scheme }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
