package scenarios

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// connectionClient is the CLI or an SDK in TestConnections.
type connectionClient interface {
	// work starts a worker for the client's queue.
	work(context.Context) error
	enqueue(context.Context) (id string, err error)
	// read waits for the job, and checks it with each kind of request.
	read(ctx context.Context, id string) error
	// complains checks that a request and a stream each report the unreachable address.
	complains(ctx context.Context, address string) error
	// signal sends a signal to the process of the worker, and of the kept producer.
	signal(syscall.Signal) error
	// keepProducer makes enqueue use one client instead of a new one each time.
	keepProducer()
	// bePatient raises the timeout of requests, which must outlast the start of the nodes.
	bePatient()
}

// target is where a client connects.
type target struct {
	endpoints, env []string
	queue          string
}

const echoJob = `{"do": [["write", "hello"], ["return", "hello"]]}`

func newConnectionClient(t *testing.T, l language, to target) connectionClient {
	if l.name == "cli" {
		program, err := harness.Binary()
		if err != nil {
			t.Fatal(err)
		}
		return &cliClient{target: to, t: t, program: program}
	}
	l.env = append(to.env[:len(to.env):len(to.env)], l.env...)
	p, err := startProcess(l, l.name, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.command.Process.Kill()
		<-p.exited
		if t.Failed() {
			t.Log(p.story())
		}
	})
	return &sdkClient{target: to, process: p, timeoutMs: 30_000}
}

type sdkClient struct {
	target
	*process
	timeoutMs int
	clients   atomic.Int32
	keep      bool
	producer  string
}

func (c *sdkClient) keepProducer() { c.keep = true }
func (c *sdkClient) bePatient()    { c.timeoutMs = 120_000 }

func (c *sdkClient) connect(ctx context.Context, role harness.Role) (string, error) {
	name := fmt.Sprint("client", c.clients.Add(1))
	_, err := c.call(ctx, "client", map[string]any{"name": name, "endpoints": c.endpoints, "key": harness.Secret(role), "timeoutMs": c.timeoutMs})
	return name, err
}

// callNew makes a call with a new client.
func (c *sdkClient) callNew(ctx context.Context, role harness.Role, name string, with map[string]any) (result any, err error) {
	if with["client"], err = c.connect(ctx, role); err != nil {
		return nil, err
	}
	return c.call(ctx, name, with)
}

func (c *sdkClient) work(ctx context.Context) error {
	_, err := c.callNew(ctx, harness.RoleWorker, "worker", map[string]any{"name": c.queue, "lanes": c.queue + ":1", "kinds": []string{"echo"}})
	return err
}

func (c *sdkClient) enqueue(ctx context.Context) (_ string, err error) {
	if !c.keep || c.producer == "" {
		if c.producer, err = c.connect(ctx, harness.RoleClient); err != nil {
			return "", err
		}
	}
	job, err := c.call(ctx, "enqueue", map[string]any{"client": c.producer, "kind": "echo", "queue": c.queue, "json": echoJob})
	if err != nil {
		return "", err
	}
	return job.(map[string]any)["id"].(string), nil
}

func (c *sdkClient) read(ctx context.Context, id string) error {
	for _, step := range [][2]string{{"wait", "hello"}, {"get", "succeeded"}, {"output", "aGVsbG8="}} {
		// A silent stream is opened again after 45 s, which must not be what saves it.
		ctx, cancel := context.WithTimeout(ctx, time.Duration(c.timeoutMs+10_000)*time.Millisecond)
		got, err := c.callNew(ctx, harness.RoleClient, step[0], map[string]any{"id": id})
		cancel()
		if err != nil || !strings.Contains(show(got), step[1]) {
			return errors.Join(fmt.Errorf("%s returned %s, want %s", step[0], show(got), step[1]), err)
		}
	}
	return nil
}

// complains accepts a warning where the SDK waits for the cluster: everywhere in Go, and for streams in Python.
func (c *sdkClient) complains(ctx context.Context, address string) error {
	c.timeoutMs = 3_600_000
	warnings := 0
	for name, with := range map[string]map[string]any{"enqueue": {"kind": "echo"}, "output": {"id": "1"}} {
		call := background(func() error {
			_, err := c.callNew(ctx, harness.RoleClient, name, with)
			return err
		})
		if c.name != "go" && (c.name != "python" || name != "output") {
			err := call()
			if refusal, ok := errors.AsType[*problem](err); !ok || !strings.Contains(refusal.Message, address) {
				return errors.Join(fmt.Errorf("%s: want an error that names %s", name, address), err)
			}
			continue
		}
		for warnings++; c.warningsAbout(address) < warnings; time.Sleep(50 * time.Millisecond) {
			if ctx.Err() != nil {
				return fmt.Errorf("%s logged no warning about %s", name, address)
			}
		}
	}
	return nil
}

func (c *sdkClient) warningsAbout(address string) (count int) {
	log, _ := os.ReadFile(c.log)
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "cannot reach the cluster") && strings.Contains(line, address) {
			count++
		}
	}
	return count
}

type cliClient struct {
	target
	t       *testing.T
	program string
	flags   []string
	worker  *exec.Cmd
}

func (c *cliClient) keepProducer() {}
func (c *cliClient) bePatient()    { c.flags = []string{"--timeout", "2m"} }

func (c *cliClient) signal(s syscall.Signal) error { return c.worker.Process.Signal(s) }

func (c *cliClient) command(ctx context.Context, role harness.Role, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, c.program, append(c.flags[:len(c.flags):len(c.flags)], args...)...)
	command.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "FAIRLANE_ENDPOINTS=" + strings.Join(c.endpoints, ","), "FAIRLANE_API_KEY=" + harness.Secret(role),
	}, c.env...)
	harness.KillWithParent(command)
	return command
}

func (c *cliClient) run(ctx context.Context, role harness.Role, args ...string) (string, error) {
	out, err := c.command(ctx, role, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (c *cliClient) work(context.Context) error {
	var log strings.Builder
	c.worker = c.command(c.t.Context(), harness.RoleWorker, "work", "--lanes", c.queue+":1", "--stream", "--", "cat")
	c.worker.Stderr = &log
	c.t.Cleanup(func() {
		if _ = c.worker.Wait(); c.t.Failed() {
			c.t.Log("the worker logged:\n", log.String())
		}
	})
	return c.worker.Start()
}

func (c *cliClient) enqueue(ctx context.Context) (string, error) {
	return c.run(ctx, harness.RoleClient, "enqueue", "echo", echoJob, "--queue", c.queue)
}

// read has a command for each way in which the CLI sends requests.
func (c *cliClient) read(ctx context.Context, id string) error {
	for _, step := range []struct {
		role       harness.Role
		line, want string
	}{
		{harness.RoleClient, "job wait " + id, "succeeded"},
		{harness.RoleClient, "job logs -f " + id, "hello"},
		{harness.RoleClient, "queue list", c.queue},
		{harness.RoleViewer, "cluster status", "leader"},
		{harness.RoleAdmin, "key create " + c.queue + "-" + id + " --role viewer", "flk_"},
		{harness.RoleOperator, "snapshot save " + filepath.Join(c.t.TempDir(), "backup"), ""},
	} {
		if out, err := c.run(ctx, step.role, strings.Fields(step.line)...); err != nil || !strings.Contains(out, step.want) {
			return errors.Join(fmt.Errorf("%s printed %q, want %q", step.line, out, step.want), err)
		}
	}
	return nil
}

func (c *cliClient) complains(ctx context.Context, address string) error {
	for _, line := range []string{"enqueue echo", "job logs -f 1"} {
		_, err := c.run(ctx, harness.RoleClient, strings.Fields(line)...)
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 || !strings.Contains(err.Error(), "no node is reachable at "+address) {
			return errors.Join(fmt.Errorf("%s: want exit status 3 and an error that names %s", line, address), err)
		}
	}
	return nil
}
