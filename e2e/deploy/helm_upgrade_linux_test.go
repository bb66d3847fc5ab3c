package deploy

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestHelmUpgrades runs no pods: the test decides which are ready.
func TestHelmUpgrades(t *testing.T) {
	if !isolated(t, "helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "openssl") {
		return
	}
	newMachine(t)
	startControlPlane(t)
	for name, test := range map[string]func(*testing.T){
		"unready pods": testUnreadyPods, "pause": testPause, "kubectl scale": testKubectlScale, "volumes": testEnlargeVolumes,
		"released chart": testReleasedChart, "odd names": testOddNames, "image tags": testImageTags,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
}

// installed returns a release whose pods are ready.
func installed(t *testing.T, namespace, values string) release {
	r := newRelease(t, "fairlane", namespace)
	r.set(values)
	r.finishUpdate()
	return r
}

func (r release) upgrade(args ...string) error {
	_, err := run("helm", append([]string{"upgrade", r.name, chart, "--namespace", r.namespace, "--reset-then-reuse-values"}, args...)...)
	return err
}

// pods returns the UIDs of the pods by name.
func (r release) pods() map[string]string {
	var list struct{ Items []pod }
	check(r.t, api("GET", metadata{Namespace: r.namespace}.path("pods", ""), nil, &list))
	uids := map[string]string{}
	for _, p := range list.Items {
		uids[p.Metadata.Name] = p.Metadata.UID
	}
	return uids
}

func (r release) mark(name, ready string, since time.Time) error {
	condition := object{"type": "Ready", "status": ready, "lastTransitionTime": since.UTC().Format(time.RFC3339)}
	status := object{"phase": "Running", "conditions": []object{condition}}
	return api("PATCH", metadata{Namespace: r.namespace}.path("pods", name)+"/status", object{"status": status}, nil)
}

// missing returns how many of its pods the controller knows to be unready, and to be out of date.
func (r release) missing() (unready, outdated int) {
	var set struct {
		Metadata struct{ Generation int }
		Spec     struct{ Replicas int }
		Status   struct{ ObservedGeneration, ReadyReplicas, UpdatedReplicas int }
	}
	check(r.t, api("GET", "/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/"+r.name, nil, &set))
	if set.Status.ObservedGeneration != set.Metadata.Generation {
		return -1, -1
	}
	return set.Spec.Replicas - set.Status.ReadyReplicas, set.Spec.Replicas - set.Status.UpdatedReplicas
}

func (r release) finishUpdate() {
	r.t.Helper()
	eventually(r.t, func() error {
		if unready, outdated := r.missing(); unready == 0 && outdated == 0 {
			return nil
		}
		for name := range r.pods() {
			r.mark(name, "True", time.Now().Add(-time.Hour))
		}
		return fmt.Errorf("the update in %s has not finished", r.namespace)
	})
}

func (r release) makeUnready(ordinals ...int) {
	r.t.Helper()
	r.finishUpdate()
	for _, ordinal := range ordinals {
		check(r.t, r.mark(fmt.Sprint(r.name, "-", ordinal), "False", time.Now()))
	}
	eventually(r.t, func() error {
		if unready, _ := r.missing(); unready != len(ordinals) {
			return fmt.Errorf("%d pods are unready, want %v", unready, ordinals)
		}
		return nil
	})
}

// refused checks that the chart refuses an upgrade, and returns the override that it suggests.
func (r release) refused(values string) string {
	r.t.Helper()
	err := r.upgrade("--set", values)
	override := regexp.MustCompile(`forceRevision=\d+`).FindString(fmt.Sprint(err))
	if override == "" {
		r.t.Fatalf("%s was not refused because of an unready pod: %v", values, err)
	}
	return override
}

func testUnreadyPods(t *testing.T) {
	r := installed(t, "unready", "replicas=5")
	r.makeUnready(0)
	before := r.pods()
	r.refused("replicas=3")
	check(t, r.upgrade("--set=prometheusRule.enabled=true")) // restarts nothing
	override := r.refused("image.tag=2")
	if now := r.pods(); !maps.Equal(now, before) {
		t.Fatalf("the pods %v became %v", before, now)
	}
	check(t, r.upgrade("--set=image.tag=2", "--set", override))
	r.makeUnready(3)
	r.refused("image.tag=3")                // the override has expired
	check(t, r.upgrade("--set=replicas=3")) // removes the unready pod
	r.makeUnready(2)
	check(t, r.upgrade("--set=image.tag=3")) // as after a bad image
	r.makeUnready(0, 1, 2)
	check(t, r.upgrade("--set=image.tag=4"))
}

func testPause(t *testing.T) {
	r := installed(t, "pause", "minReadySeconds=600")
	for version, delayed := range map[string]bool{"1.27.0": true, "1.33.4-eks-1": true, "1.34.0-gke.1": false} {
		out := must(t, "helm", "template", chart, "--kube-version", version)
		if strings.Contains(out, "initialDelaySeconds: 30") != delayed {
			t.Errorf("on Kubernetes %s, the readiness probe must be delayed: %v", version, delayed)
		}
	}
	// The controller must pause if and only if the chart leaves that to it.
	delayed := r.get("statefulset/fairlane", "..readinessProbe.initialDelaySeconds") != ""
	before := r.pods()
	replaced := func(name string) error {
		if uid := r.pods()[name]; uid == "" || uid == before[name] {
			return fmt.Errorf("%s was not replaced", name)
		}
		return nil
	}
	r.set("image.tag=2")
	eventually(t, func() error { return replaced("fairlane-2") })
	check(t, r.mark("fairlane-2", "True", time.Now()))
	if delayed {
		eventually(t, func() error { return replaced("fairlane-1") })
	} else if time.Sleep(3 * time.Second); replaced("fairlane-1") == nil {
		t.Error("the controller ignores minReadySeconds")
	}
}

func testKubectlScale(t *testing.T) {
	r := installed(t, "scale", "replicas=5")
	r.kubectl("scale", "statefulset/fairlane", "--replicas=3")
	r.finishUpdate()
	r.documented("--set replicas=3")
	check(t, r.upgrade("--set=image.tag=2"))
	if got := r.get("statefulset/fairlane", ".spec.replicas"); got != "3" {
		t.Errorf("%s replicas after the upgrade", got)
	}
	r.finishUpdate()
	check(t, r.upgrade("--set=replicas=5", "--force-conflicts"))
	r.finishUpdate()
	check(t, r.upgrade("--set=replicas=3"))
}

// documented runs the block of docs/kubernetes-upgrades.md that contains the text.
func (r release) documented(text string) {
	r.t.Helper()
	page, err := os.ReadFile("../../docs/kubernetes-upgrades.md")
	check(r.t, err)
	prelude := `cd ../..; helm() { command helm -n "$0" "$@"; }; kubectl() { command kubectl -n "$0" "$@"; }` + "\n"
	for _, block := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			must(r.t, "sh", "-ec", prelude+block[1], r.namespace)
			return
		}
	}
	r.t.Fatalf("no documented command has %s", text)
}

func testEnlargeVolumes(t *testing.T) {
	class := object{"metadata": object{"name": "growing"}, "provisioner": "example.com/none", "allowVolumeExpansion": true}
	check(t, api("POST", "/apis/storage.k8s.io/v1/storageclasses", class, nil))
	r := installed(t, "volumes", "persistence.storageClass=growing")
	before := r.pods()
	for name := range before {
		r.kubectl("patch", "pvc/data-"+name, "--subresource=status", `--patch={"status": {"phase": "Bound"}}`)
	}
	if err := r.upgrade("--set=persistence.size=50Gi"); !strings.Contains(fmt.Sprint(err), "Forbidden") {
		t.Fatalf("changing only the value: %v", err)
	}
	for range 2 { // the steps can be repeated
		r.documented("--cascade=orphan")
		r.finishUpdate()
	}
	if now := r.pods(); !maps.Equal(now, before) {
		t.Errorf("the pods %v became %v", before, now)
	}
	r.set("replicas=5")
	r.finishUpdate()
	if sizes := r.get("pvc", ".items[*].spec.resources.requests.storage"); sizes != "50Gi 50Gi 50Gi 50Gi 50Gi" {
		t.Errorf("the claims request %s", sizes)
	}
}

// testReleasedChart upgrades the first released chart with --reuse-values, which omits newer defaults.
func testReleasedChart(t *testing.T) {
	dir := t.TempDir()
	archive := filepath.Join(dir, "chart.tar")
	if _, err := run("git", "-C", "../..", "archive", "--output", archive, "246fb86:deploy/helm/fairlane"); err != nil {
		testenv.Missing(t, "the commit 246fb86", "git fetch --unshallow")
	}
	must(t, "tar", "-xf", archive, "-C", dir)
	check(t, os.Remove(archive))
	r := newRelease(t, "fairlane", "released")
	must(t, "helm", "install", r.name, dir, "--namespace", r.namespace)
	r.makeUnready(1)
	r.refused("image.tag=2")
	r.finishUpdate()
	r.set("image.tag=2")
	r.finishUpdate()
	r.set(withRoute)
	r.kubectl("get", "httproute/fairlane", "configmap/fairlane-ca", "service/fairlane-dashboard")

	r.finishUpdate()
	r.set("gateway.enabled=true")
	manifest := must(t, "helm", "get", "manifest", r.name, "--namespace", r.namespace)
	fresh := must(t, "helm", "template", r.name, chart, "--namespace", r.namespace, "--set=image.tag=2,gateway.enabled=true", "--show-only=templates/gateway.yaml")
	for resource := range strings.SplitSeq(fresh, "---") {
		if !strings.Contains(manifest, strings.TrimSpace(resource)) {
			t.Errorf("with reused values, the gateway lacks the defaults of values.yaml: want%s", resource)
		}
	}
}
