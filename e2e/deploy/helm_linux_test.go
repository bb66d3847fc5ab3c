package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const chart = "../../deploy/helm/fairlane"

func TestHelm(t *testing.T) {
	if !isolated(t, "helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "openssl", "curl") {
		return
	}
	must(t, "helm", "lint", "--strict", chart)
	m := newMachine(t)
	startControlPlane(t)
	k := startKubelet(t, m)
	t.Run("bad values", testBadValues)
	t.Run("lifecycle", func(t *testing.T) { t.Parallel(); testLifecycle(t, k) })
	t.Run("options", func(t *testing.T) { t.Parallel(); testOptions(t, k) })
	t.Run("gateway", func(t *testing.T) { t.Parallel(); testGateway(t, k) })
	t.Run("longest names", func(t *testing.T) { t.Parallel(); testLongestNames(t, k) })
}

// release is an installation of the chart in a namespace that admits only restricted pods.
type release struct {
	t               *testing.T
	name, namespace string
}

func newRelease(t *testing.T, name, namespace string) release {
	labels := object{"pod-security.kubernetes.io/enforce": "restricted"}
	check(t, api("POST", "/api/v1/namespaces", object{"metadata": object{"name": namespace, "labels": labels}}, nil))
	return release{t, name, namespace}
}

func (r release) kubectl(args ...string) string {
	r.t.Helper()
	return must(r.t, "kubectl", append([]string{"--namespace", r.namespace}, args...)...)
}

func (r release) get(resource, path string) string {
	r.t.Helper()
	return r.kubectl("get", resource, "--output=jsonpath={"+path+"}")
}

// set installs or upgrades the release, without waiting for its pods.
func (r release) set(values string) {
	r.t.Helper()
	must(r.t, "helm", "upgrade", "--install", r.name, chart, "--namespace", r.namespace, "--reuse-values", "--set", values)
}

func (r release) rolledOut() {
	r.t.Helper()
	r.kubectl("rollout", "status", "statefulset/"+r.name, "--timeout="+patience.String())
}

func (r release) secret(name, key string) string {
	var secret struct{ Data map[string][]byte }
	check(r.t, api("GET", metadata{Namespace: r.namespace}.path("secrets", name), nil, &secret))
	return string(secret.Data[key])
}

func (r release) caller(caSecret, keySecret string) caller {
	c := caller{r.name + "." + r.namespace + ".svc:7171", filepath.Join(r.t.TempDir(), "ca.crt"), r.secret(keySecret, "key")}
	check(r.t, os.WriteFile(c.ca, []byte(r.secret(caSecret, "ca.crt")), 0o600))
	return c
}

func (r release) loseVolume(k *kubelet, pod string) {
	r.t.Helper()
	k.hold(pod, true)
	r.kubectl("delete", "pvc/data-"+pod, "pod/"+pod)
	r.kubectl("delete", "pod/"+pod, "--ignore-not-found") // it may have been created before the claim was gone
	k.hold(pod, false)
}

func testLifecycle(t *testing.T, k *kubelet) {
	r := newRelease(t, "fairlane", "jobs")
	const shorterWaits = "minReadySeconds=0,deadAfter=15s,env.FAIRLANE_PROMOTE_AFTER=3s"
	must(t, "helm", "install", r.name, chart, "--namespace", r.namespace, "--wait", "--set", shorterWaits)
	secrets := func() string {
		return r.kubectl("get", "secrets", "--selector=app.kubernetes.io/name=fairlane", "--output=jsonpath={.items[*].data}")
	}
	generated, admin := secrets(), r.caller("fairlane-ca", "fairlane-admin")
	founders := admin.settled(t, 3)
	admin.checkAuthIsOn(t)
	certificatesNeedKey := func() any {
		return decode[struct{ Settings object }](t, admin.must(t, "cluster", "settings", "get", "-o", "json")).Settings["certificatesNeedKey"]
	}
	if got := certificatesNeedKey(); got != true {
		t.Errorf("certificates_need_key of a new installation is %v", got)
	}
	admin.must(t, "cluster", "settings", "set", "certificates_need_key=false")
	r.kubectl("wait", "poddisruptionbudget/fairlane", "--for=jsonpath={.status.disruptionsAllowed}=1", "--timeout="+patience.String())
	// As with kubectl exec, which needs no API key.
	workerKey, err := output(k.pod("fairlane-0").command("fairlane", "key", "create", "worker", "--role=worker"))
	check(t, err)
	r.kubectl("create", "secret", "generic", "fairlane-worker", "--from-literal=key="+workerKey)
	r.kubectl("apply", "--filename=../../deploy/helm/worker.yaml")
	load := startLoad(t, admin)
	load.progresses(t, "first start")

	addresses := func() []string {
		return []string{k.pod("fairlane-0").ip, k.pod("fairlane-1").ip, k.pod("fairlane-2").ip}
	}
	before := addresses()
	r.set("podAnnotations.restart=first")
	r.kubectl("rollout", "restart", "deployment/worker")
	r.rolledOut()
	if now := admin.settled(t, 3); !slices.Equal(now, founders) || common(before, addresses()) != 0 {
		t.Fatalf("the nodes %v at %v became %v at %v", founders, before, now, addresses())
	}
	if got := certificatesNeedKey(); got != false {
		t.Errorf("an upgrade changed certificates_need_key to %v", got)
	}
	load.progresses(t, "rolling restart")

	r.loseVolume(k, "fairlane-0")
	r.rolledOut()
	three := admin.replacedOne(t, founders)
	load.progresses(t, "lost volume")

	before = addresses()
	r.set("replicas=5")
	r.rolledOut()
	five, _, err := admin.members(t)
	if len(five) != 5 || !slices.Equal(before, addresses()) {
		t.Fatalf("five pods are ready with the voters %v, %v; the addresses %v became %v", five, err, before, addresses())
	}
	load.progresses(t, "scale to 5")

	r.set("replicas=3")
	if now := admin.settled(t, 3); !slices.Equal(now, three) {
		t.Fatalf("after scaling down, the voters are %v, want %v", now, three)
	}
	load.progresses(t, "scale to 3")

	r.set("replicas=5")
	r.rolledOut()
	if now := admin.settled(t, 5); common(now, five) != 3 {
		t.Fatalf("with their old volumes, the voters %v became %v", five, now)
	}
	load.progresses(t, "scale to 5 with the old volumes")

	// Kubernetes now stops three of the five pods, and the third is slow to return.
	k.hold("fairlane-2", true)
	stopping := []*process{k.pod("fairlane-2").process, k.pod("fairlane-3").process, k.pod("fairlane-4").process}
	r.set("replicas=3,podAnnotations.restart=second")
	for _, p := range stopping {
		check(t, p.succeeds(patience))
	}
	load.progresses(t, "scale to 3 during a rolling restart")
	k.hold("fairlane-2", false)
	r.rolledOut()
	admin.settled(t, 3)
	load.verify(t)
	for _, name := range []string{"fairlane-0", "fairlane-1"} {
		if exits := k.pod(name).exits; len(exits) > 0 {
			t.Errorf("%s was restarted after the exit statuses %v", name, exits)
		}
	}

	apply := exec.Command("kubectl", "apply", "--filename=-")
	apply.Stdin = strings.NewReader(must(t, "helm", "template", r.name, chart, "--namespace", r.namespace, "--show-only=templates/secrets.yaml"))
	if _, err := output(apply); !strings.Contains(fmt.Sprint(err), "immutable") {
		t.Errorf("applying newly generated secrets: %v", err)
	}
	must(t, "helm", "uninstall", r.name, "--namespace", r.namespace)
	r.kubectl("wait", "--for=delete", "pods", "--selector=app.kubernetes.io/name=fairlane", "--timeout="+patience.String())
	must(t, "helm", "install", r.name, chart, "--namespace", r.namespace, "--wait")
	if secrets() != generated {
		t.Error("the generated secrets have changed")
	}
	admin.settled(t, 3)
	load.verify(t)
	r.replaceLostCluster(k, admin, "minReadySeconds: 0\n")
}
