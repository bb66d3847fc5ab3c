package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestNoSecretIsKept: API keys and the cookie of a browser go through a cluster that logs all it can, makes snapshots and backups, and is looked at with every
// command. Afterwards none of them lies in any file, in any form. The payload of a job does, so the search works.
func TestNoSecretIsKept(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	root := t.TempDir()
	c := harness.Start(t, harness.Options{Env: []string{harness.SnapshotEvery(40), "FAIRLANE_LOG_LEVEL=trace", "FAIRLANE_BACKUP_EVERY=1s"},
		NodeEnv: func(node int) []string { return []string{fmt.Sprintf("FAIRLANE_BACKUP_DIR=%s/backup%d", root, node)} }})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	admin := harness.Secret(harness.RoleAdmin)
	client := secretOf(ctx, t, c, &fairlanev1.Key{Name: "web", Roles: roles(asClient), Users: []string{"*"}})
	secrets := map[string]string{
		"the admin's key": admin, "the client's key": client, "the worker's key": harness.Secret(harness.RoleWorker),
		"the viewer's key": harness.Secret(harness.RoleViewer), "the operator's key": harness.Secret(harness.RoleOperator),
		"an unknown key": harness.NewSecret(), "a key that was cut off": harness.NewSecret()[:40], "a foreign password": "Pw7" + harness.NewSecret()[4:30],
	}
	canary := "canary-of-this-test-" + harness.NewSecret()[4:20]
	o := &looker{t: t, dir: filepath.Join(root, "said"), nodes: c.Addresses(), key: admin}
	if err := os.Mkdir(o.dir, 0o700); err != nil {
		t.Fatal(err)
	}

	// A command that is started for a job doesn't have the worker's key.
	worker := o.command(ctx, "work", "--lanes", "*:4", "--", "sh", "-c", "env; cat")
	worker.Env = append(worker.Env, "FAIRLANE_API_KEY="+secrets["the worker's key"])
	log := o.file("work")
	worker.Stdout, worker.Stderr = log, log
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = worker.Process.Kill(); _ = worker.Wait() }()
	// The trace begins with the state, so it holds the canary however few calls fall into its time.
	session, err := c.OpenSession(ctx, 2)
	if err != nil {
		t.Fatal(err)
	}
	job := &fairlanev1.NewJob{Kind: "k", User: "ana", Payload: &fairlanev1.NewJob_Json{Json: `"` + canary + `"`}}
	if _, err := c.Enqueue(ctx, session, job); err != nil {
		t.Fatal(err)
	}
	c.CheckDigests(t) // every node has it
	trace := o.command(ctx, "trace", "record", filepath.Join(o.dir, "trace"), "--for", "4s")
	traced := make(chan error, 1)
	go func() { traced <- trace.Run() }()

	for _, secret := range []string{secrets["an unknown key"], secrets["a key that was cut off"], secrets["a foreign password"]} {
		guest, hangUp := c.As(secret)
		if _, err := guest.OpenSession(ctx, 5); !slices.Contains([]string{"BAD_KEY", "NO_KEY"}, harness.Reason(err)) {
			t.Errorf("a wrong key: %v", err)
		}
		hangUp()
	}
	secrets["the cookie"] = browse(ctx, t, c, client)
	secrets["the rotated key"] = strings.TrimSpace(o.run(ctx, "", "key", "rotate", "web"))
	site, hangUp := c.As(client)
	defer hangUp()
	session, err = site.OpenSession(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	var last uint64
	for range 60 {
		made, err := site.Enqueue(ctx, session, job)
		if err != nil {
			t.Fatal(err)
		}
		last = made.GetId()
	}
	for _, command := range []string{
		"config show --origin", "key list -o json", "key whoami", "auth", "audit -o json", "log tail -n 1000", "cluster status -o json", "job get 1 -o json",
		"job why 1 -o json", "worker list -o json",
	} {
		o.run(ctx, strings.ReplaceAll(command, " ", "_"), strings.Fields(command)...)
	}
	o.run(ctx, "log_show", "log", "show", "20")
	o.run(ctx, "", "snapshot", "save", filepath.Join(o.dir, "archive"))
	o.run(ctx, "", "debug", "bundle", "--file", filepath.Join(o.dir, "bundle.tar.gz"))
	if err := c.RevokeKey(ctx, "web"); err != nil {
		t.Fatal(err)
	}
	if err := <-traced; err != nil {
		t.Errorf("trace: %v", err)
	}
	if job := ended(ctx, t, c, last); !strings.Contains(string(job.GetResult()), "FAIRLANE_KIND=k") {
		t.Errorf("the environment of a command is %q: %v", job.GetResult(), job.GetState())
	}
	for _, node := range c.Nodes {
		o.keep(ctx, node.URL()+"/metrics", fmt.Sprintf("metrics%d", node.Number))
		if err := node.WaitSnapshot(ctx); err != nil {
			t.Error(err)
		}
		node.Kill()
	}

	found := newSearch(secrets)
	for _, dir := range []string{c.Dir, root} {
		for file, names := range found.below(t, dir) {
			t.Errorf("%s holds %v", file, names)
		}
	}
	seen := newSearch(map[string]string{"it": canary})
	nodes, rest := seen.below(t, c.Dir), seen.below(t, root)
	if len(nodes) < 2*len(c.Nodes) || rest["said/archive"] == nil || rest["said/trace"] == nil || rest["said/job_get_1_-o_json"] == nil {
		t.Errorf("the payload of a job is found only in %v and %v", nodes, rest)
	}
	if found.files < 50 {
		t.Errorf("only %d files were searched", found.files)
	}
}

// oneCall keeps no connection.
var oneCall = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// browse shows the key as a web page does, and gives the value of the cookie.
func browse(ctx context.Context, t *testing.T, c *harness.Cluster, secret string) string {
	t.Helper()
	ask := func(method, path, header, value string) *http.Response {
		request, err := http.NewRequestWithContext(ctx, method, c.Nodes[0].URL()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set(header, value)
		response, err := oneCall.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		return response
	}
	begun := ask(http.MethodPost, "/v1/session", "Authorization", "Bearer "+secret)
	if len(begun.Cookies()) != 1 {
		t.Fatalf("no session for a browser: %s", begun.Status)
	}
	cookie := begun.Cookies()[0]
	if used := ask(http.MethodGet, "/fairlane.v1.KeyService/WhoAmI?connect=v1&encoding=json&message=%7B%7D", "Cookie", cookie.Name+"="+cookie.Value); used.StatusCode != http.StatusOK {
		t.Errorf("with the cookie: %s", used.Status)
	}
	return cookie.Value
}

// looker runs commands with an admin's key in the address, and keeps what they say.
type looker struct {
	t     *testing.T
	dir   string
	nodes []string
	key   string
}

func (o *looker) file(name string) *os.File {
	file, err := os.Create(filepath.Join(o.dir, name))
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { _ = file.Close() })
	return file
}

func (o *looker) command(ctx context.Context, args ...string) *exec.Cmd {
	binary, err := harness.Binary()
	if err != nil {
		o.t.Fatal(err)
	}
	command := exec.CommandContext(ctx, binary, args...)
	command.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+strings.Join(o.nodes, ","), "FAIRLANE_LOG_LEVEL=trace")
	if args[0] != "work" {
		command.Env = append(command.Env, "FAIRLANE_API_KEY="+o.key)
	}
	return command
}

// run a command to its end; what it says is kept under the name, if there is one.
func (o *looker) run(ctx context.Context, name string, args ...string) string {
	o.t.Helper()
	out, err := o.command(ctx, args...).CombinedOutput()
	if err != nil {
		o.t.Errorf("fairlane %v: %v\n%s", args, err, out)
	}
	if name != "" {
		_, _ = o.file(name).Write(out)
	}
	return string(out)
}

// keep what the address answers.
func (o *looker) keep(ctx context.Context, url, name string) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		o.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+o.key)
	response, err := oneCall.Do(request)
	if err != nil {
		o.t.Fatal(err)
	}
	defer response.Body.Close()
	if size, err := io.Copy(o.file(name), response.Body); err != nil || size < 1000 {
		o.t.Errorf("%s: %d bytes, %v", url, size, err)
	}
}
