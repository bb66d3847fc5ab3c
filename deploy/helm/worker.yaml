# An example worker for a release named "fairlane" in the same namespace. Replace the image and the
# command with your own. docs/kubernetes.md shows how to create the Secret fairlane-worker.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: worker}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/name: worker}
    spec:
      # Longer than --grace and --kill-after together, so that the worker can release unfinished jobs.
      terminationGracePeriodSeconds: 50
      shareProcessNamespace: true # the pod's pause process then reaps what a job leaves behind
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: fairlane-worker:latest # docker build --target worker -t fairlane-worker bin/release
          imagePullPolicy: IfNotPresent
          # Do not wrap the worker itself in a shell, which would not forward SIGTERM.
          command: [fairlane, work, "--lanes=default:16", --grace=30s, --kill-after=5s, --, sh, -c, sleep 1; cat]
          env:
            - {name: FAIRLANE_ENDPOINTS, value: "https://fairlane:7171"}
            - {name: FAIRLANE_TLS_CA, value: /etc/fairlane/ca/ca.crt}
            - {name: FAIRLANE_API_KEY_FILE, value: /etc/fairlane/key/key}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: ca, mountPath: /etc/fairlane/ca, readOnly: true}
            - {name: key, mountPath: /etc/fairlane/key, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: ca
          # Keep "items" if you name the nodes' TLS Secret here: it also holds their private key.
          secret: {secretName: fairlane-ca, items: [{key: ca.crt, path: ca.crt}]}
        - name: key
          secret: {secretName: fairlane-worker, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
