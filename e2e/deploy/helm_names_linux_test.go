package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// longestDomain gives a pod of the longest release and namespace a DNS name of 253 characters.
var longestDomain = strings.Repeat("d", 63) + ".example"

// longRelease has the longest release name and namespace. The chart shortens the name by one character.
func longRelease(t *testing.T, letter string, args ...string) release {
	r := newRelease(t, strings.Repeat(letter, 52), strings.Repeat(letter, 63))
	must(t, "helm", append([]string{"install", r.name + "x", chart, "--namespace", r.namespace}, args...)...)
	t.Cleanup(func() { must(t, "helm", "uninstall", r.name+"x", "--namespace", r.namespace) })
	return r
}

func testLongestNames(t *testing.T, k *kubelet) {
	t.Run("default values", func(t *testing.T) {
		r := longRelease(t, "a")
		r.caller(r.name+"-ca", r.name+"-admin").settled(t, 3)
	})
	t.Run("longest domain", func(t *testing.T) {
		r := longRelease(t, "b", "--set", "clusterDomain="+longestDomain+",env.FAIRLANE_PROMOTE_AFTER=1s,deadAfter=5s,"+withRoute)
		admin := r.caller(r.name+"-ca", r.name+"-admin")
		founders := admin.settled(t, 3)
		r.loseVolume(k, r.name+"-0") // a node that joins sends its addresses in a request too
		admin.replacedOne(t, founders)
		checkRouteWithoutALeader(t, k, r)
	})
}

const withRoute = "httpRoute.enabled=true,httpRoute.host=jobs.example.com,httpRoute.parentRefs[0].name=public"

// checkRouteWithoutALeader loads the dashboard as the HTTPRoute and the BackendTLSPolicy describe.
func checkRouteWithoutALeader(t *testing.T, k *kubelet, r release) {
	route := func(path string) string { return r.get("httproute/"+r.name, ".spec."+path) }
	dashboard, clients := route("rules[0].backendRefs[0].name"), route("rules[1].backendRefs[0].name")
	policy := func(path string) string { return r.get("backendtlspolicy/"+dashboard, ".spec.validation."+path) }
	ca, host := filepath.Join(t.TempDir(), "ca.crt"), policy("hostname")+":7171"
	check(t, os.WriteFile(ca, []byte(r.get("configmap/"+policy("caCertificateRefs[0].name"), `.data.ca\.crt`)), 0o600))

	k.hold(r.name+"-1", true)
	k.hold(r.name+"-2", true)
	r.kubectl("delete", "pod", r.name+"-1", r.name+"-2")
	address := r.get("service/"+dashboard, ".spec.clusterIP")
	eventually(t, func() error {
		if ready := k.backend(clients); ready != "" {
			return fmt.Errorf("without a leader, clients are sent to %s", ready)
		}
		_, err := run("curl", "-fsS", "-m", "10", "--cacert", ca, "--resolve", host+":"+address, "https://"+host+"/",
			"-H", "Host: "+route("hostnames[0]"), "-H", "Accept: text/html", "-H", "Accept-Language: en", "-H", "Sec-Fetch-Site: none")
		return err
	})
}

// testOddNames has the API server validate every object, and the pods that the controller creates.
func testOddNames(t *testing.T) {
	for i, name := range []string{"2024", "a.b", strings.Repeat("1", 53), strings.Repeat("a", 50) + "--b"} {
		r := newRelease(t, name, fmt.Sprint(i))
		r.set(withRoute + ",ingress.enabled=true,ingress.host=jobs.example.com,prometheusRule.enabled=true," +
			"serviceMonitor.enabled=true,serviceMonitor.keySecret=metrics,gateway.enabled=true")
		r.set("minReadySeconds=1")
		r.kubectl("wait", "statefulset", "--all", "--for=jsonpath={.status.replicas}=3", "--timeout="+patience.String())
		r.kubectl("wait", "deployment", "--all", "--for=jsonpath={.status.replicas}=2", "--timeout="+patience.String())
		for _, service := range []string{
			strings.Fields(r.get("pods", "..subdomain"))[0],
			r.get("ingresses", "..backend.service.name"),
			r.get("ingresses", `..annotations.nginx\.ingress\.kubernetes\.io/default-backend`),
		} {
			r.kubectl("get", "service/"+service)
		}
	}
}

func testImageTags(t *testing.T) {
	file := filepath.Join(t.TempDir(), "values.yaml")
	for _, c := range []struct{ tag, fromFile, fromFlag string }{
		{"7", `:7"`, `:7"`},
		{"20261229124700", `:20261229124700"`, `:20261229124700"`},
		{"1.10", "put the tag in quotes", `:1.10"`},
		{"1234e56", "put the tag in quotes", `:1234e56"`},
		{"12345678901234567", "put the tag in quotes", "--set-string"},
	} {
		check(t, os.WriteFile(file, []byte("image: {tag: "+c.tag+"}"), 0o600))
		for flag, want := range map[string]string{"--values=" + file: c.fromFile, "--set=image.tag=" + c.tag: c.fromFlag} {
			if out, err := run("helm", "template", chart, flag); !strings.Contains(fmt.Sprint(out, err), want) {
				t.Errorf("the tag %s with %s: want %s, got the error %v", c.tag, flag, want, err)
			}
		}
	}
}
