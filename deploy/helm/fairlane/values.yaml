# See docs/kubernetes.md.

# Three nodes tolerate one failure, and five tolerate two.
replicas: 3

# docs/install.md shows how to build the image.
image:
  repository: fairlane
  # Quote a tag that looks like a number: YAML reads 2.0 as 2, and 010 as 8.
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name in node certificates. It cannot be changed later.
clusterName: fairlane
# The DNS suffix of the Kubernetes cluster.
clusterDomain: cluster.local

# By default, the chart generates a certificate authority (CA), and each pod issues its own
# certificate when it starts. Alternatively, set either issuerRef or existingSecret.
tls:
  # A cert-manager issuer that allows URI names and provides ca.crt, such as a CA or Vault issuer.
  issuerRef: {name: "", kind: Issuer}
  # A Secret with ca.crt, tls.crt and tls.key, which all nodes share.
  existingSecret: ""
  # Additional DNS names for the certificates, such as that of a load balancer.
  extraHosts: []

adminKey:
  # A Secret whose entry "key" holds the output of `fairlane key generate`. Default: generated.
  existingSecret: ""
gossip:
  # A Secret whose entry "keys" holds the output of `fairlane gossip keygen`. Default: generated.
  existingSecret: ""

# Kubernetes rejects an upgrade that changes these. See docs/kubernetes-upgrades.md#enlarge-the-volumes.
persistence:
  size: 20Gi
  # Default: the cluster's default class. Choose block storage with a fast fsync.
  storageClass: ""

# The limit leaves space for the default maximum state of 1 GiB. See docs/sizing.md.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 4Gi}

# How long a pod can be absent before its node is removed. If it returns later, it copies the state again.
deadAfter: 5m
# The pause after each pod of a rolling update, in which DNS caches learn its new address.
# Before Kubernetes 1.34, it is instead the minimum time from a container's start until it is ready.
minReadySeconds: 30
# The one Helm revision that may stop pods while others are unready. A refused upgrade prints its number.
forceRevision: 0
# Other node settings, such as {FAIRLANE_LOG_LEVEL: debug}. See docs/commands.md.
env: {}
# For example, a volume for FAIRLANE_BACKUP_DIR.
extraVolumes: []
extraVolumeMounts: []

# "required" gives each pod its own machine. Use "preferred" only for a trial on fewer machines.
antiAffinity: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

service:
  type: ClusterIP
  annotations: {}

ingress:
  enabled: false
  className: ""
  host: ""
  # The Secret with the certificate for the host. Default: the controller's certificate.
  tlsSecret: ""
  # These add to or replace the chart's annotations, which are for ingress-nginx.
  annotations: {}

# An HTTPRoute with backend TLS. It needs Gateway API 1.4 or later.
httpRoute:
  enabled: false
  # The Gateway and its HTTPS listener, such as [{name: public, namespace: gateways, sectionName: https}].
  parentRefs: []
  host: ""
  # A ConfigMap whose entry "ca.crt" holds the nodes' CA. Required with tls.issuerRef or tls.existingSecret.
  caConfigMap: ""

# The OpenAI-compatible API in front of model servers. See docs/kubernetes.md#gateway. Its pods share
# the nodes' image, imagePullSecrets, nodeSelector, tolerations, priorityClassName and podSecurityContext.
gateway:
  enabled: false
  replicas: 2
  queue: llm
  # How long a stopping pod lets its requests finish. This covers the default --start-within and --max-run.
  graceSeconds: 900
  # A Secret with tls.crt and tls.key, other than the nodes'. Default: unencrypted HTTP.
  tlsSecret: ""
  # Other flags of `fairlane gateway`, such as [--max-run=5m].
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  podAnnotations: {}
  service:
    type: ClusterIP
    annotations: {}

# These two need the Prometheus Operator. The labels must match its selectors.
serviceMonitor:
  enabled: false
  # A Secret whose entry "key" holds an API key with the role viewer for all users.
  keySecret: ""
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
