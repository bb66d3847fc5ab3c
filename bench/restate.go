package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

const (
	restateName  = "Restate"
	restateCount = 3
	// restateSettle covers the election of the partitions' leaders, and the move of each log to its
	// leader, which happens about 15 s after the start.
	restateSettle = 16 * time.Second
)

// restateConfig stores each record on two of the nodes, disables telemetry and binds to loopback.
const restateConfig = `node-name = "node-%d"
base-dir = %q
auto-provision = %t
default-replication = 2
default-num-partitions = 3
disable-telemetry = true
log-filter = "warn"
listen-mode = "tcp"
bind-ip = %[4]q
advertised-host = %[4]q
bind-port = %s
metadata-client.addresses = ["http://%s", "http://%s", "http://%s"]
admin.bind-address = %q
ingress.bind-address = %q
`

// findRestate returns the server in the npm package for this platform.
func findRestate() (string, error) {
	found, _ := filepath.Glob(loadDir + "/node_modules/@restatedev/restate-server-*/bin/restate-server")
	if len(found) == 0 {
		return "", errors.New("its server is not installed; README.md says what to install")
	}
	return filepath.Abs(found[0])
}

// startRestate starts a cluster. Its addresses are those of the first node's admin API and ingress.
func startRestate(ctx context.Context, binary, dir string) (backend, error) {
	addresses, err := freeAddresses(3 * restateCount)
	if err != nil {
		return backend{}, err
	}
	peer, admin, ingress := addresses, addresses[restateCount:], addresses[2*restateCount:]
	var nodes []*process
	b := backend{addresses: admin[0] + " " + ingress[0], stop: func() {
		for _, node := range nodes {
			node.killGroup()
		}
	}}
	for i := range restateCount {
		host, port, _ := net.SplitHostPort(peer[i])
		path := filepath.Join(dir, fmt.Sprintf("node-%d", i+1))
		config := fmt.Appendf(nil, restateConfig, i+1, dir, i == 0, host, port, peer[0], peer[1], peer[2], admin[i], ingress[i])
		if err := os.WriteFile(path+".toml", config, 0o600); err != nil {
			return b, err
		}
		node, err := startGroup(path+".log", exec.Command(binary, "--no-logo", "--config-file", path+".toml"))
		if err != nil {
			return b, err
		}
		nodes = append(nodes, node)
	}
	b.pids = pids(nodes)
	for i, node := range nodes {
		if err := node.await(ctx, accepts(ingress[i])); err != nil {
			return b, err
		}
	}
	pause(ctx, restateSettle)
	return b, nil
}
