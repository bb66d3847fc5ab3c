package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestChartHasTheAlertRules(t *testing.T) {
	original, err := os.ReadFile("../../deploy/monitoring/alerts.yml")
	check(t, err)
	if copied, err := os.ReadFile(chart + "/files/alerts.yml"); !slices.Equal(copied, original) {
		t.Fatalf("the chart's copy of alerts.yml is out of date: run make generate (%v)", err)
	}
}

func testBadValues(t *testing.T) {
	const sharedKey = "gateway.enabled=true,gateway.tlsSecret=release-name-fairlane-tls"
	for values, cause := range map[string]string{
		"replicas=2":                                       "replicas",
		"replicaCount=5":                                   "replicaCount",
		"deadAfter=5":                                      "deadAfter",
		"ingress.enabled=true":                             "ingress.host is not set",
		"httpRoute.enabled=true":                           "httpRoute.parentRefs is not set",
		withRoute + ",httpRoute.host=":                     "httpRoute.host is not set",
		withRoute + ",tls.existingSecret=a":                "httpRoute.caConfigMap is not set",
		"clusterDomain=" + strings.Repeat("d.", 110) + "d": "DNS allows 253",
		"serviceMonitor.enabled=true":                      "serviceMonitor.keySecret is not set",
		"tls.existingSecret=a,tls.issuerRef.name=b":        "cannot be used together",
		"gateway.replica=1":                                "replica",
		"gateway.graceSeconds=30s":                         "graceSeconds",
		sharedKey + ",tls.issuerRef.name=a":                "its own certificate",
	} {
		_, err := run("helm", "template", chart, "--set", values)
		if _, message, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(message, cause) {
			t.Errorf("%s: %v", values, err)
		}
	}
}

// testOptions starts five nodes with the user's own secrets and every optional resource.
func testOptions(t *testing.T, k *kubelet) {
	r, dir := newRelease(t, "own-fairlane", "own"), t.TempDir()
	r.kubectl("create", "secret", "generic", "mine",
		"--from-literal=key="+must(t, binary, "key", "generate"), "--from-literal=keys="+must(t, binary, "gossip", "keygen"))
	r.set("replicas=5,clusterName=prod,antiAffinity=preferred,adminKey.existingSecret=mine,gossip.existingSecret=mine,tls.issuerRef.name=ca," +
		"ingress.enabled=true,ingress.host=jobs.example.com,serviceMonitor.enabled=true,serviceMonitor.keySecret=metrics,prometheusRule.enabled=true")

	// OpenSSL takes the place of cert-manager, and issues exactly what the Certificate requests.
	spec := decode[struct {
		SecretName                          string
		URIs, DNSNames, IPAddresses, Usages []string
	}](t, r.get("certificate/"+r.name, ".spec"))
	names := "URI:" + strings.Join(spec.URIs, ",URI:") + ",DNS:" + strings.Join(spec.DNSNames, ",DNS:") + ",IP:" + strings.Join(spec.IPAddresses, ",IP:")
	usages := strings.NewReplacer("digital signature,", "", " auth", "Auth").Replace(strings.Join(spec.Usages, ","))
	must(t, "sh", "-ec", `cd "$0"; mkdir secret
		new="openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1"
		$new -subj /CN=ca -keyout ca.key -out secret/ca.crt
		$new -subj /CN=node -keyout secret/tls.key -out secret/tls.crt -CA secret/ca.crt -CAkey ca.key \
			-addext basicConstraints=CA:FALSE -addext "subjectAltName=$1" -addext "extendedKeyUsage=$2"`, dir, names, usages)
	r.kubectl("create", "secret", "generic", spec.SecretName, "--from-file="+filepath.Join(dir, "secret"))
	r.rolledOut()
	admin := r.caller(spec.SecretName, "mine")
	admin.settled(t, 5)
	admin.checkAuthIsOn(t)

	checkGatewayWithTLS(t, k, r, admin)

	// Scrape a pod as the ServiceMonitor describes it.
	r.kubectl("create", "secret", "generic", "metrics", "--from-literal=key="+admin.must(t, "key", "create", "metrics", "--role=viewer", "--user=*"))
	monitor := func(path string) string { return r.get("servicemonitor/"+r.name, ".spec.endpoints[0]."+path) }
	scraper, host := r.caller(monitor("tlsConfig.ca.secret.name"), monitor("authorization.credentials.name")), monitor("tlsConfig.serverName")+":7171"
	metrics := must(t, "curl", "-sS", "--cacert", scraper.ca, "--oauth2-bearer", scraper.key, "--resolve", host+":"+k.pod(r.name+"-0").ip, "https://"+host+"/metrics")
	if !strings.Contains(metrics, "fairlane_raft_term") {
		t.Errorf("the scrape returned %s", metrics)
	}
	if rules := r.get("prometheusrule/"+r.name, "..summary"); !strings.Contains(rules, "{{ $labels.instance }}") {
		t.Errorf("the alert rules have the summaries %q", rules)
	}
	for host, want := range map[string]string{r.get("ingress/"+r.name, ".spec.rules[0].host"): "200", "other.example.com": "403"} {
		got := must(t, "curl", "-sS", "--cacert", admin.ca, "-o", "/dev/null", "-w", "%{http_code}", "https://"+admin.endpoints+"/",
			"-H", "Host: "+host, "-H", "Accept: text/html", "-H", "Accept-Language: en", "-H", "Sec-Fetch-Site: none")
		if got != want {
			t.Errorf("a browser gets the status %s under the name %s, want %s", got, host, want)
		}
	}

	_, err := run("helm", "upgrade", r.name, chart, "--namespace", r.namespace, "--reset-values")
	if !strings.Contains(fmt.Sprint(err), "would reject a new one") {
		t.Fatalf("an upgrade that forgets the user's secrets: %v", err)
	}
	// The same Secret without cert-manager must give the same pods.
	template := r.get("statefulset/"+r.name, ".spec.template")
	r.set("tls.issuerRef.name=,tls.existingSecret=" + spec.SecretName)
	if r.get("statefulset/"+r.name, ".spec.template") != template || r.kubectl("get", "certificates", "--output=name") != "" {
		t.Error("tls.existingSecret changed the pods or kept the Certificate")
	}

	// The default of deadAfter is long, so the two nodes only lose their votes, and get them back.
	five := admin.settled(t, 5)
	stopping := []*process{k.pod(r.name + "-3").process, k.pod(r.name + "-4").process}
	r.kubectl("scale", "statefulset/"+r.name, "--replicas=3")
	for _, p := range stopping {
		check(t, p.succeeds(patience))
	}
	eventually(t, func() error {
		if voters, _, err := admin.members(t); len(voters) != 3 {
			return fmt.Errorf("the voters after kubectl scale are %v: %w", voters, err)
		}
		return nil
	})
	r.kubectl("scale", "statefulset/"+r.name, "--replicas=5")
	if now := admin.settled(t, 5); !slices.Equal(now, five) {
		t.Errorf("the voters %v returned as %v", five, now)
	}

	victim := k.pod(r.name + "-1")
	data := victim.mounts[slices.IndexFunc(victim.mounts, func(m mount) bool { return !m.readOnly })].source
	must(t, "sh", "-ec", `echo corrupt | dd of="$(find "$0" -name '*.wal')" bs=1 seek=100 conv=notrunc`, data)
	victim.process.kill()
	admin.replacedOne(t, five)
	if must(t, "find", data, "-name", "corrupt-*") == "" {
		t.Error("the repair kept no copy of the corrupt data")
	}
	must(t, "helm", "uninstall", r.name, "--namespace", r.namespace)
}
