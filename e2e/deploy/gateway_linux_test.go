package deploy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	completion = `{"choices":[{"message":{"content":"hello"}}]}`
	firstEvent = `data: {"choices":[{"delta":{"content":"hel"}}]}` + "\n\n"
	lastEvents = `data: {"choices":[{"delta":{"content":"lo"},"finish_reason":"stop"}]}` + "\n\ndata: [DONE]\n\n"
)

// chat is an application in front of a deployed gateway, and a mock model server behind it.
type chat struct {
	t        *testing.T
	curlArgs []string
	finish   chan struct{} // closed to let the server finish its stream
}

// startChat starts the server and its worker, and waits until a request to the gateway at url succeeds.
func startChat(t *testing.T, admin caller, queue, url string, curlArgs ...string) chat {
	key := admin.must(t, "key", "create", "app", "--role=client", "--queue", queue)
	c := chat{t, append(curlArgs, "--oauth2-bearer", key, url+"/v1/chat/completions"), make(chan struct{})}
	server := httptest.NewServer(http.HandlerFunc(c.serveModel))
	t.Cleanup(server.Close)
	worker := caller{admin.endpoints, admin.ca, admin.must(t, "key", "create", "model", "--role=worker", "--queue", queue)}
	log := filepath.Join(t.TempDir(), "worker.log")
	p, err := startLogged(worker.command("work", "--lanes", queue+":2", "--http", server.URL), log)
	check(t, err)
	t.Cleanup(func() {
		if p.kill(); t.Failed() {
			t.Log(must(t, "tail", log))
		}
	})
	eventually(t, c.ask)
	return c
}

func (c chat) serveModel(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/v1/models":
		io.WriteString(w, `{"data":[{"id":"tiny"}]}`)
	case strings.Contains(string(body), `"stream":true`):
		w.Header().Set("Content-Type", "text/event-stream")
		io.WriteString(w, firstEvent)
		w.(http.Flusher).Flush()
		select {
		case <-c.finish:
			io.WriteString(w, lastEvents)
		case <-r.Context().Done():
		}
	default:
		io.WriteString(w, completion)
	}
}

// request uses a new connection, and does not retry.
func (c chat) request(stream bool) *exec.Cmd {
	body := fmt.Sprintf(`{"model":"tiny","stream":%t,"messages":[{"role":"user","content":"hi"}]}`, stream)
	args := []string{"-sS", "--no-buffer", "--max-time", fmt.Sprint(patience.Seconds()), "--json", body}
	return exec.CommandContext(c.t.Context(), "curl", append(args, c.curlArgs...)...)
}

func (c chat) ask() error {
	got, err := output(c.request(false))
	if err == nil && got != completion {
		return fmt.Errorf("the gateway returned %s", got)
	}
	return err
}

// streamAcross checks that a stream which is open during disturb arrives complete. Call it only once.
func (c chat) streamAcross(disturb func()) {
	curl := c.request(true)
	curl.Stderr = os.Stderr
	stdout, err := curl.StdoutPipe()
	check(c.t, err)
	check(c.t, curl.Start())
	stream := bufio.NewReader(stdout)
	_, err = stream.Peek(len(firstEvent))
	check(c.t, err)
	disturb()
	close(c.finish)
	got, _ := io.ReadAll(stream)
	if err := curl.Wait(); err != nil || string(got) != firstEvent+lastEvents {
		c.t.Errorf("the stream was %q: %v", got, err)
	}
}

func awaitClosedListener(t *testing.T, gateway podRecord) {
	eventually(t, func() error {
		if isListening(gateway) {
			return fmt.Errorf("%s still accepts connections", gateway.name)
		}
		return nil
	})
}

func isListening(gateway podRecord) bool {
	conn, err := net.DialTimeout("tcp", gateway.ip+":7180", time.Second)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// checkMountedFiles checks that a container has only these files besides the binary, and no key in its environment.
func checkMountedFiles(t *testing.T, c container, want ...string) {
	t.Helper()
	var got []string
	for _, m := range c.mounts {
		if m.source != binary {
			got = append(got, strings.Fields(must(t, "find", m.source, "-type", "f", "-printf", "%f "))...)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) || strings.Contains(fmt.Sprint(c.env), "KEY") {
		t.Errorf("%s has the files %v and the environment %v, want only %v", c.name, got, c.env, want)
	}
}
