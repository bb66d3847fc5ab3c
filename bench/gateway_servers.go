package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	modelName  = "tiny"
	modelQueue = "llm"
	modelSlots = 4
)

// gatewayStack is a cluster with authentication, a worker for each model server, and a gateway.
type gatewayStack struct {
	nodes   *fairlaneNodes
	workers []*process
	gateway *process
	client  *chatClient
}

// startStack returns once the gateway has served a request. The caller must stop the stack, even
// after an error.
func (g *gatewayBench) startStack(ctx context.Context, slots int, servers ...string) (*gatewayStack, error) {
	s := &gatewayStack{}
	dir, err := os.MkdirTemp(g.dir, "cluster-")
	if err != nil {
		return s, err
	}
	s.nodes, err = startFairlane(ctx, g.fairlane, storeWAL, dir)
	if err != nil {
		return s, err
	}
	workerKey, err := s.requireKeys(ctx)
	if err != nil {
		return s, err
	}
	for i, server := range servers {
		lanes := fmt.Sprintf("%s:%d", modelQueue, slots)
		worker, err := s.start(fmt.Sprint("worker-", i), workerKey, "work", "--lanes", lanes, "--http", "http://"+server)
		if err != nil {
			return s, err
		}
		s.workers = append(s.workers, worker)
		if err := worker.await(ctx, s.registered); err != nil {
			return s, err
		}
	}
	addresses, err := freeAddresses(1)
	if err != nil {
		return s, err
	}
	s.gateway, err = s.start("gateway", "", "gateway", "--listen", addresses[0], "--queue", modelQueue)
	if err != nil {
		return s, err
	}
	s.client = newChatClient(addresses[0], s.nodes.key)
	return s, s.gateway.await(ctx, s.client.ready)
}

// requireKeys turns authentication on, and stores a client key in s.nodes.
func (s *gatewayStack) requireKeys(ctx context.Context) (workerKey string, err error) {
	if _, err := s.nodes.awaitLeader(ctx); err != nil {
		return "", err
	}
	keys := map[string]string{}
	for _, role := range []string{"client", "worker"} {
		keys[role], err = s.admin(ctx, "key", "create", role, "--role", role, "--user", "*", "--queue", modelQueue, "--queue", probeQueue)
		if err != nil {
			return "", err
		}
	}
	s.nodes.key = keys["client"]
	_, err = s.admin(ctx, "auth", "on", "--yes")
	return keys["worker"], err
}

// admin runs a command through the first node's admin socket, and returns its stdout.
func (s *gatewayStack) admin(ctx context.Context, args ...string) (string, error) {
	socket := filepath.Join(s.nodes.dir, "node-1", "data", "admin.sock")
	command := exec.CommandContext(ctx, s.nodes.binary, append(args, "--endpoints", "unix:"+socket)...)
	var stderr strings.Builder
	command.Env, command.Stderr = append(os.Environ(), "FAIRLANE_API_KEY="), &stderr
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("fairlane %s: %w: %s", args[0], err, oneLine(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

// registered fails unless the cluster lists every worker that was started.
func (s *gatewayStack) registered(ctx context.Context) error {
	list, err := s.admin(ctx, "worker", "list")
	if err == nil && strings.Count(list, "\n") < len(s.workers) { // the first line is the heading
		return fmt.Errorf("a worker has not registered: %s", oneLine(list))
	}
	return err
}

func (s *gatewayStack) start(log, key string, args ...string) (*process, error) {
	command := exec.Command(s.nodes.binary, append(args, "--endpoints", s.nodes.api(","))...)
	command.Env = append(os.Environ(), "FAIRLANE_API_KEY="+key)
	return startProcess(filepath.Join(s.nodes.dir, log), command)
}

func (s *gatewayStack) stop() {
	if s.gateway != nil {
		s.client.transport.CloseIdleConnections()
		s.gateway.stop()
	}
	for _, worker := range s.workers {
		worker.stop()
	}
	if s.nodes != nil {
		s.nodes.stop()
		_ = os.RemoveAll(s.nodes.dir) // runGateway removes what is left
	}
}

// nginxConfig has one process, so that least_conn counts all connections.
const nginxConfig = `
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events { worker_connections 4096; }
http {
	access_log off;
	client_body_temp_path temp;
	proxy_temp_path temp;
	fastcgi_temp_path temp;
	uwsgi_temp_path temp;
	scgi_temp_path temp;
	upstream models { least_conn; server %s; }
	server {
		listen %s;
		location / {
			proxy_pass http://models;
			proxy_http_version 1.1;
			proxy_buffering off;
			proxy_read_timeout 10m;
		}
	}
}
`

func startNginx(dir, address string, servers []string) (*process, error) {
	config := fmt.Appendf(nil, nginxConfig, strings.Join(servers, "; server "), address)
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), config, 0o600); err != nil {
		return nil, err
	}
	return startProcess(filepath.Join(dir, "nginx.log"), exec.Command("nginx", "-p", dir, "-c", "nginx.conf"))
}

func startLlama(model, address string) (*process, error) {
	host, port, _ := strings.Cut(address, ":")
	command := exec.Command("llama-server", "--model", model, "--alias", modelName, "--host", host, "--port", port,
		"--parallel", fmt.Sprint(modelSlots), "--ctx-size", "4096", "--cache-ram", "0",
		"--threads", "1")
	return startProcess(model+"."+port+".log", command)
}
