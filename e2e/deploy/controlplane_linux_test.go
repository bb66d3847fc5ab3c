package deploy

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const apiServer, apiToken = "https://127.0.0.1:6443", "test-token"

// Like a kubelet's probes, this client verifies no certificate.
var insecure = &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

type object = map[string]any

// startControlPlane starts Kubernetes without nodes, and points helm and kubectl at it.
func startControlPlane(t *testing.T) {
	dir := t.TempDir()
	must(t, "openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", filepath.Join(dir, "accounts.key"))
	check(t, os.WriteFile(filepath.Join(dir, "tokens"), []byte(apiToken+",admin,admin,system:masters\n"), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "config"), []byte(`{apiVersion: v1, kind: Config, current-context: test,
  clusters: [{name: test, cluster: {server: "`+apiServer+`", insecure-skip-tls-verify: true}}],
  users: [{name: test, user: {token: `+apiToken+`}}], contexts: [{name: test, context: {cluster: test, user: test}}]}`), 0o600))
	t.Setenv("KUBECONFIG", filepath.Join(dir, "config"))
	start := func(program, args string) {
		command, log := exec.Command(program, strings.Fields(args)...), filepath.Join(dir, program+".log")
		command.Dir = dir
		p, err := startLogged(command, log)
		check(t, err)
		t.Cleanup(func() {
			if p.kill(); p.ProcessState.Exited() {
				t.Errorf("%s exited:\n%s", program, must(t, "tail", log))
			}
		})
	}
	start("etcd", "--data-dir=/run/etcd")
	start("kube-apiserver", `--etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --bind-address=127.0.0.1 --advertise-address=10.77.0.1
		--token-auth-file=tokens --authorization-mode=RBAC --service-cluster-ip-range=10.77.2.0/24 --service-account-issuer=`+apiServer+`
		--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key`)
	eventually(t, func() error { return api("GET", "/readyz", nil, nil) })
	start("kube-controller-manager", `--kubeconfig=config --leader-elect=false --secure-port=0
		--controllers=statefulset,deployment,replicaset,disruption,endpoint,serviceaccount,pvc-protection,garbagecollector`)
	defineResource(t, "cert-manager.io", "Certificate")
	defineResource(t, "monitoring.coreos.com", "ServiceMonitor")
	defineResource(t, "monitoring.coreos.com", "PrometheusRule")
	defineResource(t, "gateway.networking.k8s.io", "HTTPRoute")
	defineResource(t, "gateway.networking.k8s.io", "BackendTLSPolicy")
}

func api(method, path string, in, out any) error {
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in)
	}
	request, _ := http.NewRequest(method, apiServer+path, bytes.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+apiToken)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := insecure.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(body, out)
}

// defineResource adds a custom resource that accepts any content.
func defineResource(t *testing.T, group, kind string) {
	plural := strings.Replace(strings.ToLower(kind)+"s", "policys", "policies", 1)
	schema := object{"openAPIV3Schema": object{"type": "object", "x-kubernetes-preserve-unknown-fields": true}}
	check(t, api("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", object{
		"metadata": object{"name": plural + "." + group, "annotations": object{"api-approved.kubernetes.io": "unapproved, for tests"}},
		"spec": object{"group": group, "scope": "Namespaced", "names": object{"kind": kind, "plural": plural},
			"versions": []object{{"name": "v1", "served": true, "storage": true, "schema": schema}}},
	}, nil))
	eventually(t, func() error { return api("GET", "/apis/"+group+"/v1/"+plural, nil, nil) })
}

type metadata struct{ Name, Namespace, UID, DeletionTimestamp string }

// path of a core resource in the same namespace.
func (m metadata) path(resource, name string) string {
	return "/api/v1/namespaces/" + m.Namespace + "/" + resource + "/" + name
}
