package rpc

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// TestEveryMethodIsServed: each method of the protos stands in the table, once.
func TestEveryMethodIsServed(t *testing.T) {
	served := make(map[string]int)
	for _, row := range api {
		if _, described := row.route.(procedure); described {
			served[row.route.path()]++
		}
	}
	eachMethod(func(name string, method protoreflect.MethodDescriptor) {
		if path := "/fairlane.v1." + name; served[path] != 1 {
			t.Errorf("%s stands in the table %d times", path, served[path])
		}
	})
}

// TestWhoMayCall names the paths that are not open to every caller.
func TestWhoMayCall(t *testing.T) {
	var got []string
	for path, right := range rights() {
		if role := role(right.Needs); role != everybody {
			got = append(got, string(role)+":"+strings.TrimPrefix(strings.TrimPrefix(path, "/fairlane.v1.ClusterService/"), "/fairlane.v1."))
		}
	}
	slices.Sort(got)
	want := strings.Fields(`
		node:AuditService/AddAuditEntry node:ConfirmBootstrap node:Introduce node:Join node:KeyService/KeepSession node:KeyService/UseKeys node:ReadIndex
		operator:/v1/snapshot operator:DemoteNode operator:KeyService/ListAudit operator:KeyService/ListKeyless operator:KeyService/ListKeys
		operator:KeyService/PutKey operator:KeyService/RevokeKey operator:KeyService/RotateKey
		operator:Leave operator:PromoteNode operator:ReadLog operator:RecordTrace operator:RemoveNode
		operator:SetClock operator:SetLogLevel operator:SetSettings operator:TransferLeadership operator:Verify`)
	if !slices.Equal(got, want) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// TestRoles: with TLS every path that needs a role is refused, before its body is decoded, to who has not got it; the rest is open to all.
func TestRoles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	authority, err := certs.NewAuthority("fairlane", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if err := authority.Write(dir); err != nil {
		t.Fatal(err)
	}
	files := make(map[string]certs.Files)
	for _, role := range certs.Roles {
		if err := authority.Issue(dir, "fairlane", certs.Party{Name: role, Role: role, Hosts: []string{"127.0.0.1"}, For: time.Hour}); err != nil {
			t.Fatal(err)
		}
		files[role] = certs.Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, role+".pem"), Key: filepath.Join(dir, role+".key")}
	}
	files["nobody"] = certs.Files{CA: filepath.Join(dir, "ca.pem")}
	bundle, err := certs.Load(files[certs.RoleNode], "fairlane")
	if err != nil {
		t.Fatal(err)
	}
	node := startNode(t, func(c *cluster.Config, r *Config) { c.Certs, r.Certs = bundle, bundle })
	address := serveTLS(t, node, bundle)
	before := node.fingerprint(t)

	may := map[role][]string{member: {certs.RoleNode}, operator: {certs.RoleNode, certs.RoleOperator, certs.RoleAdmin}}
	for who, shown := range files {
		settings, err := certs.Client(shown)
		if err != nil {
			t.Fatal(err)
		}
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}}
		for path, right := range rights() {
			role := role(right.Needs)
			if role == everybody {
				continue
			}
			allowed := strings.Contains(strings.Join(may[role], " "), who)
			// A body that no method can read: whoever is let through gets another refusal.
			got := post(t, client, "https://"+address+path)
			if refused := strings.Contains(got, "NOT_PERMITTED"); refused == allowed {
				t.Errorf("%s at %s: %s", who, path, got)
			} else if refused && !strings.Contains(got, string(role)) && !(right.Roles == access.Admins && strings.Contains(got, "role admin")) {
				t.Errorf("%s at %s does not say which role it needs: %s", who, path, got)
			}
		}
		for _, path := range []string{"/fairlane.v1.JobService/Enqueue", "/fairlane.v1.ClusterService/Status"} {
			if who == certs.RoleViewer && strings.HasSuffix(path, "/Enqueue") {
				continue
			}
			if got := post(t, client, "https://"+address+path); strings.Contains(got, "NOT_PERMITTED") {
				t.Errorf("%s at %s: %s", who, path, got)
			}
		}
	}
	node.checkUnchanged(t, before)
}

func serveTLS(t *testing.T, node *testNode, bundle *certs.Bundle) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	handler, release := NewHandler(node.Node, Config{Version: "test", Certs: bundle})
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- ServeTLS(ctx, listener, handler, bundle, hclog.NewNullLogger()) }()
	t.Cleanup(func() {
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
		release()
	})
	return listener.Addr().String()
}

func post(t *testing.T, client *http.Client, url string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("not JSON"))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set(forwardedHeader, "1")
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(answer)
}
