package fairlanetest

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// startTimeout only keeps a broken binary from hanging the test.
const startTimeout = 2 * time.Minute

// Node is a cluster of one real node.
type Node struct {
	// Endpoint is the node's URL, for clients with their own [fairlane.Config].
	Endpoint string
	// Client is connected to the node, and logs to the test's output.
	Client *fairlane.Client
}

// Start starts an empty node without authentication on a free loopback port. The node and its data
// are removed when the test ends. Each call starts its own node, so parallel tests can use it. If
// the node cannot start, the test fails.
//
// Start runs the binary in the environment variable FAIRLANE_BINARY, or else "fairlane" from PATH. If
// there is neither, it builds the version that your module requires, and keeps it in the user's
// cache directory. The first build downloads the server's dependencies and can take minutes.
func Start(t testing.TB) *Node {
	t.Helper()
	program, err := binary()
	if err != nil {
		t.Fatalf("fairlanetest: %v", err)
	}
	endpoint, err := serve(t, program)
	if err != nil {
		t.Fatalf("fairlanetest: %s: %v", program, err)
	}
	logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	client, err := fairlane.Open(fairlane.Config{Endpoints: []string{endpoint}, Logger: logger})
	if err != nil {
		t.Fatalf("fairlanetest: %v", err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return &Node{Endpoint: endpoint, Client: client}
}

// serve starts the process, and returns its URL once it listens. Requests wait for its election.
func serve(t testing.TB, program string) (string, error) {
	server := exec.Command(program, "server", "--bootstrap", "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0",
		"--gossip", "off", "--disk-reserve", "1MiB", "--log-level", "error")
	// The developer's settings are meant for another cluster.
	server.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "FAIRLANE_") })
	server.Stderr, server.WaitDelay = t.Output(), time.Second
	killWithParent(server)
	stdout, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		return "", fmt.Errorf("%w; set FAIRLANE_BINARY to the path of the server's binary", err)
	}
	stop := func() error {
		_ = server.Process.Kill() // it may have exited
		return server.Wait()
	}
	timeout := time.AfterFunc(startTimeout, func() { _ = stdout.Close() })
	defer timeout.Stop()
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		var address string
		if _, err := fmt.Sscanf(lines.Text(), "listening api=%s", &address); err == nil {
			t.Cleanup(func() { _ = stop() })
			return "http://" + address, nil
		}
	}
	return "", fmt.Errorf("the node did not start (%v); its log is in the test's output", stop()) //nolint:errorlint // it can be nil
}

// Work runs a worker until the test ends. register adds its handlers. Unless the options say
// otherwise, the worker serves every queue, and cancels running handlers when the test ends without
// a grace period. If the worker stops with an error, the test fails.
func (n *Node) Work(t testing.TB, register func(*fairlane.Worker), options ...fairlane.WorkerOption) {
	t.Helper()
	worker := fairlane.NewWorker(n.Client, append([]fairlane.WorkerOption{fairlane.Grace(0)}, options...)...)
	register(worker)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := worker.Run(ctx); err != nil {
			t.Errorf("fairlanetest: the worker stopped: %v", err)
			_ = n.Client.Close() // or the test would wait forever for its jobs
		}
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
}
