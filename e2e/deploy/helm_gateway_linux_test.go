package deploy

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// gateways waits until the gateway's pods are ready, and returns them.
func (r release) gateways(k *kubelet) (pods []podRecord) {
	r.kubectl("rollout", "status", "deployment/"+r.name+"-gateway", "--timeout="+patience.String())
	names := r.kubectl("get", "pods", "--selector=app.kubernetes.io/name=fairlane-gateway", "--output=jsonpath={.items[*].metadata.name}")
	for name := range strings.FieldsSeq(names) {
		pods = append(pods, k.pod(name))
	}
	return pods
}

// testGateway adds the gateway to a running release, and replaces its pods under load.
func testGateway(t *testing.T, k *kubelet) {
	r := newRelease(t, "chat-fairlane", "chat")
	r.set("minReadySeconds=0")
	r.rolledOut()
	if got := r.kubectl("get", "deployments", "--output=name"); got != "" {
		t.Errorf("the default values create %s", got)
	}
	nodes := func() string {
		return r.get("statefulset/"+r.name, ".spec") + r.kubectl("get", "pods", "--selector=app.kubernetes.io/name=fairlane", "--output=name")
	}
	before := nodes()
	r.set("gateway.enabled=true")
	old := r.gateways(k)
	if len(old) != 2 || nodes() != before {
		t.Fatalf("with %d gateways, the nodes\n%s\nbecame\n%s", len(old), before, nodes())
	}
	checkMountedFiles(t, old[0].container, "ca.crt")

	app := startChat(t, r.caller(r.name+"-ca", r.name+"-admin"), "llm", "http://chat-fairlane-gateway:7180")
	app.streamAcross(func() {
		r.set("gateway.extraArgs={--max-run=9m}")
		for end := time.Now().Add(patience); slices.ContainsFunc(old, isListening); time.Sleep(100 * time.Millisecond) {
			check(t, app.ask())
			if time.Now().After(end) {
				t.Fatal("the upgrade did not replace the gateway's pods")
			}
		}
	})
	for _, p := range old {
		check(t, p.process.succeeds(patience))
	}
	check(t, app.ask())
	must(t, "helm", "uninstall", r.name, "--namespace", r.namespace)

	for version, supported := range map[string]bool{"1.29.9": false, "1.30.0-gke.1": true} {
		out := must(t, "helm", "template", chart, "--set=gateway.enabled=true", "--kube-version", version)
		if strings.Contains(out, "sleep:") != supported {
			t.Errorf("on Kubernetes %s, the gateway must have a preStop sleep: %v", version, supported)
		}
	}
}

// checkGatewayWithTLS needs a release whose CA certificate shares a Secret with the nodes' private key.
func checkGatewayWithTLS(t *testing.T, k *kubelet, r release, admin caller) {
	dir, host := t.TempDir(), r.name+"-gateway"
	cert, key := dir+"/tls.crt", dir+"/tls.key"
	must(t, "openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
		"-subj", "/CN=gateway", "-addext", "subjectAltName=DNS:"+host, "-keyout", key, "-out", cert)
	r.kubectl("create", "secret", "tls", "llm-tls", "--cert", cert, "--key", key)
	r.set("gateway.enabled=true,gateway.replicas=1,gateway.queue=models,gateway.tlsSecret=llm-tls,gateway.service.type=LoadBalancer")
	checkMountedFiles(t, r.gateways(k)[0].container, "ca.crt", "tls.crt", "tls.key")
	startChat(t, admin, "models", "https://"+host+":7180", "--cacert", cert)
	r.set("gateway.enabled=false")
}
