package scenarios

import (
	"flag"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var proxy = flag.String("proxy", "", "run TestScenarios through a reverse proxy: nginx or haproxy as configured in deploy/proxy, or nginx-default")

// route is how the SDKs reach a cluster.
type route struct {
	endpoints []string
	toNode    map[*harness.Node]string // for scenarios that address one node
	env       []string
	parentKey string // has only the role worker, and allow_children
}

// startCluster starts a cluster. With -proxy, one proxy balances over all nodes, and each node has
// another of its own.
func startCluster(t *testing.T, clock string) (*harness.Cluster, route) {
	secure := *proxy != "" && *proxy != harness.DefaultNginx
	cluster := harness.Start(t, harness.Options{Env: []string{"FAIRLANE_CLOCK_FILE=" + clock}, TLS: secure})
	via := route{endpoints: cluster.Addresses(), toNode: map[*harness.Node]string{}}
	var err error
	via.parentKey, err = cluster.PutKey(t.Context(), &fairlanev1.Key{
		Name: "parent", Roles: []fairlanev1.Role{fairlanev1.Role_ROLE_WORKER}, AllowChildren: true, Users: []string{"*"}, CallsPerSecond: -1,
	})
	if err == nil {
		_, err = cluster.Digests(t.Context()) // Every node must know the key.
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range cluster.Nodes {
		via.toNode[node] = node.API
		if *proxy != "" {
			_, via.toNode[node], _ = strings.Cut(cluster.Proxy(t, *proxy, node), "://")
		}
	}
	if *proxy != "" {
		via.endpoints = []string{cluster.Proxy(t, *proxy, cluster.Nodes...)}
	}
	if secure {
		via.env = []string{"FAIRLANE_TLS_CA=" + cluster.ProxyCA()}
	}
	return cluster, via
}
