package e2e

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// documentAddress is where the documents say that a node listens.
const documentAddress = "127.0.0.1:7171"

// curlMethod finds the method that a command calls.
var curlMethod = regexp.MustCompile(`/fairlane\.v1\.\w+/\w+`)

// TestDocumentedCurl runs the curl commands of the API's pages against a fresh cluster, in their order, each at another node. All
// must be answered with success, or with events if it asks for a stream.
func TestDocumentedCurl(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "install curl")
	t.Parallel()
	var commands []string
	for _, path := range []string{"../docs/http-api.md", "../docs/streaming-http.md"} {
		document, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		found := curlCommands(string(document))
		if len(found) == 0 {
			t.Fatalf("%s shows no curl command", path)
		}
		commands = append(commands, found...)
	}
	cluster := harness.Start(t, harness.Options{})
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for i, command := range commands {
		node := cluster.Nodes[i%len(cluster.Nodes)]
		if !strings.Contains(command, documentAddress) {
			t.Errorf("it does not ask %s: %s", documentAddress, command)
			continue
		}
		out, err := runCurl(ctx, strings.ReplaceAll(command, documentAddress, node.API))
		t.Logf("%s\n%s", command, out)
		if err != nil {
			t.Errorf("%v: %s\n%s", err, command, out)
		}
		// An answer can be a success and still carry bad news.
		for _, bad := range []string{`"error"`, "STATUS_LOST", "EMPTY_REASON", `"code"`} {
			if strings.Contains(out, bad) {
				t.Errorf("the answer says %s: %s\n%s", bad, command, out)
			}
		}
	}
}

// runCurl runs a documented command with the header that the page tells readers to add, and the
// key of the least role. A stream has no end, so it is stopped at the event that it must deliver.
func runCurl(ctx context.Context, command string) (string, error) {
	role := harness.RoleViewer
	if method := curlMethod.FindString(command); method != "" {
		var err error
		if role, err = harness.LeastRole(method); err != nil {
			return "", err
		}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	// --fail-with-body makes a refusal fail the command and still prints its text.
	curl := exec.CommandContext(ctx, "sh", "-euc", `curl() { exec env curl --fail-with-body -H "Authorization: Bearer $FAIRLANE_API_KEY" "$@"; }; `+command)
	curl.Env = append(os.Environ(), "FAIRLANE_API_KEY="+harness.Secret(role))
	out := new(printed)
	curl.Stdout, curl.Stderr = out, out
	if err := curl.Start(); err != nil {
		return "", err
	}
	exited := make(chan error, 1)
	go func() { exited <- curl.Wait() }()
	event := "id: "
	if strings.Contains(command, "after=0") {
		event = "event: job_finished"
	}
	for !strings.HasPrefix(command, "curl -N ") || !strings.Contains(out.String(), event) {
		select {
		case err := <-exited:
			return out.String(), err
		case <-time.After(20 * time.Millisecond):
		}
	}
	stop()
	<-exited
	return out.String(), nil
}

// curlCommands gives the commands that begin with curl in the sh and console blocks of a document. A line that ends with
// a backslash goes on in the next one. In console blocks commands follow "$ ", and other lines are what they print.
func curlCommands(document string) []string {
	var commands []string
	block, open := "", ""
	for _, line := range strings.Split(document, "\n") {
		if fence, ok := strings.CutPrefix(strings.TrimSpace(line), "```"); ok {
			if block == "" {
				block = strings.TrimSpace(fence) + " " // never empty while inside
			} else {
				block = ""
			}
			open = ""
			continue
		}
		kind := strings.TrimSpace(block)
		if kind != "sh" && kind != "console" {
			continue
		}
		text := strings.TrimSpace(line)
		if open == "" && kind == "console" {
			var prompted bool
			if text, prompted = strings.CutPrefix(text, "$ "); !prompted {
				continue
			}
		}
		if open == "" && text != "curl" && !strings.HasPrefix(text, "curl ") {
			continue
		}
		if rest, more := strings.CutSuffix(text, "\\"); more {
			open += strings.TrimSpace(rest) + " "
			continue
		}
		commands = append(commands, open+text)
		open = ""
	}
	return commands
}

func TestCurlCommands(t *testing.T) {
	document := "text curl no\n```sh\nmake\ncurl -s a \\\n  -d '{\"x\": 1}'\ncurl b\n```\ncurl outside\n" +
		"```console\n$ curl c\n{\"curl\": 1}\n$ ls\n```\n```go\ncurl d\n```\n```\ncurl e\n```\n"
	got := strings.Join(curlCommands(document), "|")
	if want := `curl -s a -d '{"x": 1}'|curl b|curl c`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if none := curlCommands("no block\n```sh\nmake test\n```\n"); len(none) != 0 {
		t.Errorf("found %q", none)
	}
}
