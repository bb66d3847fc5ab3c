{{- define "fairlane.env" -}}
{{- $self := printf "$(POD_NAME).%s" (include "fairlane.nodesHost" .) -}}
{{- $issued := not (include "fairlane.tlsSecret" .) -}}
FAIRLANE_CLUSTER_NAME: {{ quote .Values.clusterName }}
FAIRLANE_DATA: /var/lib/fairlane/data # the volume itself belongs to root
FAIRLANE_LISTEN: "0.0.0.0:7171"
FAIRLANE_RAFT: "0.0.0.0:7172"
FAIRLANE_ADVERTISE: {{ $self }}:7171
FAIRLANE_RAFT_ADVERTISE: {{ $self }}:7172
FAIRLANE_GOSSIP: "[$(POD_IP)]:7173" # the pod's name may still resolve to its previous address
FAIRLANE_JOIN: {{ include "fairlane.nodesHost" . }}:7171
FAIRLANE_TLS_CA: /etc/fairlane/ca/ca.crt
FAIRLANE_TLS_CERT: /etc/fairlane/tls/{{ ternary "tls.pem" "tls.crt" $issued }}
FAIRLANE_TLS_KEY: /etc/fairlane/tls/tls.key
FAIRLANE_GOSSIP_KEYS: /etc/fairlane/gossip/keys
FAIRLANE_INITIAL_ADMIN_KEY_FILE: /etc/fairlane/admin/key
FAIRLANE_INITIAL_CERTIFICATES_NEED_KEY: "true" # has no effect on an existing cluster
FAIRLANE_REPAIR: auto
FAIRLANE_AUTO_SHRINK: "true"
FAIRLANE_DEAD_AFTER: {{ quote .Values.deadAfter }}
FAIRLANE_LOG_LEVEL: info
{{- with concat .Values.tls.extraHosts (list .Values.ingress.host (.Values.httpRoute).host) | compact }}
FAIRLANE_ALLOWED_HOST: {{ join "," . | quote }}
{{- end }}
{{- end }}
{{- define "fairlane.podTemplate" }}
{{- $name := include "fairlane.name" . }}
{{- $tlsSecret := include "fairlane.tlsSecret" . }}
{{- $pods := dict "matchLabels" (include "fairlane.selector" . | fromYaml) | toJson }}
    metadata:
      labels: {{- include "fairlane.labels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "fairlane.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 30 # up to 10 s to release the vote, and 10 s to shut down
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $pods }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ $pods }}}
          {{- end }}
      topologySpreadConstraints:
        - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {{ $pods }}}
      {{- if not $tlsSecret }}
      initContainers:
        # Helm cannot put a URI in a certificate. Only this container sees the CA's private key.
        - name: certificate
          {{- include "fairlane.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args:
            - tls
            - add
            - --dir=/etc/fairlane/ca-key
            - --out=/etc/fairlane/tls
            - --name=tls
            - --overwrite
            - --days=3650
            - --cluster-name={{ .Values.clusterName }}
            - {{ printf "--host=%s,127.0.0.1" (include "fairlane.hosts" .) | quote }}
          volumeMounts:
            - {name: ca-key, mountPath: /etc/fairlane/ca-key, readOnly: true}
            - {name: tls, mountPath: /etc/fairlane/tls}
      {{- end }}
      containers:
        - name: fairlane
          {{- include "fairlane.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args: [server, --rejoin]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: FAIRLANE_BOOTSTRAP_EXPECT
              valueFrom: {configMapKeyRef: {name: {{ quote $name }}, key: replicas}}
            {{- range $key, $value := mergeOverwrite (include "fairlane.env" . | fromYaml) .Values.env }}
            - {name: {{ quote $key }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
          ports:
            - {name: https, containerPort: 7171}
            - {name: raft, containerPort: 7172}
          startupProbe: # an hour, to read a large snapshot or wait for a repair
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # rolling updates and the disruption budget must count only voters
            httpGet: {path: "/readyz?voter", port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            {{- /* These controllers ignore minReadySeconds when they update Parallel pods. */}}
            {{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
            initialDelaySeconds: {{ .Values.minReadySeconds }}
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/fairlane}
            {{- range list "ca" "tls" "gossip" "admin" }}
            - {name: {{ . }}, mountPath: /etc/fairlane/{{ . }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: ca
          secret: {secretName: {{ include "fairlane.caSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}
        - name: gossip
          secret: {secretName: {{ .Values.gossip.existingSecret | default (printf "%s-gossip" $name) }}, defaultMode: 0440}
        - name: admin
          secret: {secretName: {{ include "fairlane.adminSecret" . }}, defaultMode: 0440}
        {{- if $tlsSecret }}
        - name: tls
          secret: {secretName: {{ $tlsSecret }}, defaultMode: 0440}
        {{- else }}
        - name: tls
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: ca-key
          secret: {secretName: {{ $name }}-ca-key, defaultMode: 0440}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
{{- $podTemplate := include "fairlane.podTemplate" . }}
{{- $checksum := fromYaml $podTemplate | toJson | sha256sum }}
{{- include "fairlane.checkUpgrade" (list . $checksum) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "fairlane.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fairlane.labels" . | nindent 4 }}
  annotations:
    checksum/pod-template: {{ quote $checksum }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "fairlane.service" . }}-nodes
  podManagementPolicy: Parallel # no pod is ready without a majority
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "fairlane.selector" . | nindent 6 }}
  template: {{- $podTemplate }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
