package models

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// backend is a llama-server with two slots and its own API key, and the worker in front of it.
type backend struct {
	t                    *testing.T
	model, file, address string
	direct               endpoint
	server, worker       *exec.Cmd
}

// serve starts a backend, and waits until the gateway lists its model.
func (s *service) serve(name, model string) *backend {
	t := s.t
	b := &backend{t: t, model: model, file: filepath.Join(t.TempDir(), "tiny.gguf"), address: testenv.ReservedAddress(t)}
	b.direct = endpoint{"http://" + b.address, "secret-of-" + name}
	must(t, command(t, os.Getenv("MODELS_PYTHON"), "models/tiny_model.py", b.file).Run())
	b.startServer()
	b.worker = s.fairlane(s.key(name, fairlanev1.Role_ROLE_WORKER), "work", "--lanes", "llm:2", "--http", b.direct.url)
	b.worker.Env = append(b.worker.Env, "FAIRLANE_HTTP_API_KEY="+b.direct.key)
	start(t, b.worker)
	b.direct.awaitText(t, "/health", `"ok"`)
	s.gateway.awaitText(t, "/v1/models", strconv.Quote(model))
	return b
}

func (b *backend) startServer() {
	_, port, _ := net.SplitHostPort(b.address)
	b.server = command(b.t, "llama-server", "--model", b.file, "--alias", b.model, "--port", port, "--api-key", b.direct.key,
		"--threads", "1", "--parallel", "2", "--embeddings", "--pooling", "mean", "--metrics", "--log-verbosity", "1",
		"--ctx-size", "1024", "--context-shift", // answers of any length, at a constant speed
		"--no-cache-prompt") // a response doesn't depend on earlier requests
	start(b.t, b.server)
}

// restartLoading replaces the server with one that keeps loading its model until resume is called.
// The server blocks on a named pipe when it first opens the model, to estimate its memory. It
// tolerates that the pipe is empty, and then loads the real file.
func (b *backend) restartLoading() (resume func()) {
	kill(b.server)
	must(b.t, os.Rename(b.file, b.file+".real"))
	must(b.t, syscall.Mkfifo(b.file, 0o600))
	must(b.t, os.Link(b.file, b.file+".pipe"))
	b.startServer()
	b.direct.awaitText(b.t, "/health", "Loading model")
	return func() {
		b.direct.awaitText(b.t, "/health", "Loading model")
		must(b.t, os.Rename(b.file+".real", b.file))
		pipe, err := os.OpenFile(b.file+".pipe", os.O_RDWR, 0)
		must(b.t, err)
		must(b.t, pipe.Close())
	}
}

// awaitRequests waits for the server's number of "processing" or "deferred" requests.
func (b *backend) awaitRequests(state string, count int) {
	b.t.Helper()
	b.direct.awaitText(b.t, "/metrics", fmt.Sprintf("llamacpp:requests_%s %d\n", state, count))
}
