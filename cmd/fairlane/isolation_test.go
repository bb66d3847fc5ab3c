package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// startTenants starts a node that requires keys. The key web is a client of every user.
func startTenants(t *testing.T) keyring {
	k := startWithKeys(t)
	k.make("root", "web", "--role", "client", "--user", "*")
	k.as("root", exitOK, "auth", "on", "--yes")
	return k
}

// work starts a worker process with a key.
func (k keyring) work(key string, args ...string) *program {
	return start(k.t, append([]string{"work", "-e", k.api, "--api-key-file", file(k.t, "key", k.keys[key])}, args...)...)
}

// await repeats a command of the operator until its output, with runs of spaces collapsed, has a text.
func (k keyring) await(want string, args ...string) {
	k.t.Helper()
	eventually(k.t, fmt.Sprintf("%v shows %q", args, want), func() bool { return strings.Contains(k.says("ops", exitOK, args), want) })
}

func (k keyring) usage(limit string) *v1.LimitUsage {
	k.t.Helper()
	out, _ := k.as("ops", exitOK, "cluster", "usage", "-o", "json")
	res := &v1.GetUsageResponse{}
	if err := protojson.Unmarshal([]byte(out), res); err != nil {
		k.t.Fatal(err)
	}
	for _, l := range res.GetLimits() {
		if l.GetLimit() == limit {
			return l
		}
	}
	k.t.Fatalf("no limit %s in %s", limit, out)
	return nil
}

func words(line string) []string { return strings.Fields(line) }

func TestUserQuotasAndUsage(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.as("web", exitFailed, words("user set ana --max-jobs 9")...)
	k.as("web", exitFailed, "cluster", "usage")
	k.as("ops", exitUsage, "user", "set", "ana")
	k.as("ops", exitUsage, words("user set ana --max-bytes 1MB")...)
	k.as("ops", exitFailed, words("user set ana --max-jobs -1")...)
	k.says("ops", exitOK, words("user set ana --max-jobs 1"), "max_jobs 1 max_bytes cluster default")
	k.as("web", exitOK, words("enqueue k --user ana")...)

	// The command that the error recommends lifts the refusal.
	refusal := k.says("web", exitFailed, words("enqueue k --user ana"), "user ana has 1 of at most 1 unfinished jobs", "QUOTA_EXCEEDED")
	_, remedy, _ := strings.Cut(refusal, "quota: fairlane ")
	remedy, _, _ = strings.Cut(remedy, ".")
	k.as("ops", exitOK, words(remedy)...)
	k.as("web", exitOK, words("enqueue k --user ana")...)

	k.as("ops", exitOK, "user", "set", "", "--max-bytes", "0")
	k.says("ops", exitOK, words("user list"), "(default user) 0 cluster default 0B no limit 1 ana 2 2 ")
	k.as("ops", exitOK, words("user set ana --clear")...)
	if text := k.says("ops", exitOK, words("user list")); strings.Contains(text, "ana") {
		t.Errorf("ana is still listed: %s", text)
	}

	k.as("web", exitOK, "enqueue", "k", "--user", "eve\x1b[2J\nmax_users")
	k.as("root", exitOK, words("cluster settings set max_jobs=20 reserve_percent=10")...)
	k.says("ops", exitOK, words("cluster usage"), `max_jobs 3 20 [#.........] 15% 2 user ana: 2, user eve\x1b[2J\nmax_users: 1, key web: 3`)

	k.as("ops", exitOK, words("queue set default --max-jobs 3")...)
	k.says("web", exitFailed, words("enqueue k --user ben"), "fairlane queue set default --max-jobs 6.")
	k.says("ops", exitOK, words("queue set default --max-jobs 0 --max-bytes 0"), "max_jobs 0 jobs max_bytes 0B")
	k.as("web", exitOK, words("enqueue k --user ben")...)
}

func TestCommandsLeaveNoSession(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	for line, code := range map[string]int{
		"enqueue k --user ana": exitOK, "enqueue k --user ana --lease 1ms": exitFailed, "job cancel 999": exitFailed,
		"schedule put s --spec @daily --kind k --user ana": exitOK, "schedule pause none": exitFailed,
	} {
		k.as("web", code, words(line)...)
		if used := k.usage("max_sessions").GetUsed(); used != 0 {
			t.Fatalf("%s left %d sessions", line, used)
		}
	}

	ctx, interrupt := context.WithCancelCause(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		cli{env: map[string]string{"FAIRLANE_API_KEY": k.keys["web"], "FAIRLANE_ENDPOINTS": k.api}}.runIn(ctx, words("enqueue slow --user ana --wait")...)
	}()
	k.await("slow", "job", "list")
	interrupt(errInterrupted)
	<-done
	if used := k.usage("max_sessions").GetUsed(); used != 0 {
		t.Errorf("an interrupted enqueue left %d sessions", used)
	}
}

func TestBulkChangesRefuseEmptyValues(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.as("web", exitOK, words("enqueue k --user ana")...)
	for _, verb := range []string{"cancel", "retry", "run-now", "update", "delete"} {
		for _, name := range filterNames {
			k.says("ops", exitUsage, []string{"job", verb, "--all-matching", "--yes", "--until", "2100-01-01T00:00:00Z", "--" + name + "="}, "--"+name)
		}
	}
	k.says("ops", exitUsage, []string{"schedule", "pause", "--group", ""}, "--group is empty")
	k.says("ops", exitOK, []string{"job", "list", "--queue", "", "--user", ""}, "1 k default ana 0 pending")
}

func TestWorkerWithResources(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.make("root", "gpu", "--role", "worker")
	for _, bad := range []string{"gpu", "gpu=0", "gpu=-1", "gpu=1.5", "=1", "a-b=1", "memory=1", "gpu=1,gpu=2", "gpu=2147483648"} {
		k.says("web", exitUsage, []string{"enqueue", "k", "--need", bad}, "--need")
		k.says("gpu", exitUsage, []string{"work", "--resource", bad, "--", "true"}, "--resource")
	}
	k.says("gpu", exitUsage, words("work --memory 24GB -- true"), "write 24GiB")
	k.says("gpu", exitUsage, []string{"work", "--memory", "", "--", "true"}, "--memory")
	k.says("gpu", exitFailed, words("work --lanes a:1@1GiB..2GiB -- true"), "INVALID_ARGUMENT")

	k.as("web", exitOK, words("enqueue k --user ana --need gpu=3 --start-within 1h")...)
	k.as("web", exitOK, words("enqueue k --user ana --memory 600MiB --need nic=1 --need gpu=2")...)
	settings := file(t, "fairlane.toml", "[worker]\nmemory = '1GiB'\nresource = ['gpu=2', 'nic=1']\n")
	k.work("gpu", "--config", settings, "--lanes", "fast:1@100MiB..200MiB default:2", "--stream", "--",
		"sh", "-c", `echo "$FAIRLANE_MEMORY_BYTES $FAIRLANE_NEEDS"; exec sleep 1000`)
	k.await("629145600 gpu=2,nic=1", "job", "logs", "2")
	k.says("ops", exitOK, words("worker list"), "fast 0/1 (0B of 200MiB; 100MiB reserved), default 1/2 memory 600MiB/1GiB, gpu 2/2, nic 1/1")
	k.says("web", exitOK, words("job get 1"), "state pending", "start by 2", "needs gpu=3, start_within 1h")

	k.as("web", exitOK, words("enqueue k --user ana --need tpu=1 --start-within 1ms")...)
	k.as("web", exitJobTimedOut, "job", "wait", "3")
}

func TestHoldIsShown(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.make("root", "gpu", "--role", "worker")
	k.as("ops", exitOK, words("queue set default --hold-after 1ms")...)
	k.work("gpu", words("--resource gpu=2 --lanes default:100 -- sleep 1000")...)
	k.as("web", exitOK, words("enqueue k --user ana --need gpu=1")...)
	k.await("gpu 1/2", "worker", "list")
	k.as("web", exitOK, words("enqueue k --user ana --need gpu=2")...)
	eventually(t, "jobs that pass job 2 cause a hold", func() bool {
		k.as("web", exitOK, words("enqueue k --user ana")...)
		return strings.Contains(k.says("ops", exitOK, words("worker list")), "(holds room for job 2)")
	})
	k.says("ops", exitOK, words("queue order default"), "NOTE", "a worker holds room for it")
	k.says("web", exitOK, words("job why 2"), "holds", "gpu")
}

func TestWorkerTableShowsBackoffs(t *testing.T) {
	var out strings.Builder
	workerTable(&out, []*v1.Worker{{Name: "w", Session: 1, Backoffs: []*v1.WorkerBackoff{
		{Queue: "q", Kind: "k\x1b", AllUsers: true, Failures: 5, ProbeMs: 1000}, {Queue: "q", Kind: "j", Failures: 3, ProbeMs: 1000},
	}}})
	for _, want := range []string{"w\t1\tbacked_off", "w\tq\tk\\x1b\t(all users)\t5\t1970-01-01T00:00:01.000Z", "j\t(default user)\t3"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}

// oldNode answers Status as a node of format version 7 does.
type oldNode struct {
	fairlanev1connect.UnimplementedClusterServiceHandler
}

func (oldNode) Status(context.Context, *v1.StatusRequest) (*v1.StatusResponse, error) {
	return &v1.StatusResponse{Rules: 7, ClusterRules: 7}, nil
}

// An older node would silently ignore these options, so they must not be sent.
func TestNewOptionsNeedANewCluster(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle(fairlanev1connect.NewClusterServiceHandler(oldNode{}))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		_ = connect.NewErrorWriter().Write(w, r, rpcerr.New(rpcerr.UnknownMethod))
	})
	node := httptest.NewServer(mux)
	defer node.Close()
	k := keyring{t, node.URL, nil}
	for _, line := range []string{
		"enqueue k --need gpu=1", "queue set q --max-running 1 --max-jobs 1", "queue set q --start-within 1s", "cluster settings set hold_after=1s",
		"user set ana --max-jobs 1", "user list", "cluster usage",
		"enqueue k --limit llm", "enqueue k --affinity a", "queue set q --mode share", "cluster settings set default_mode=share", "queue users *",
		"limit set llm", "limit get llm", "limit list", "limit pause llm", "limit resume llm", "limit delete llm --yes",
	} {
		k.says("", exitFailed, words(line), "CLUSTER_TOO_OLD")
	}
	k.says("", exitFailed, words("queue set q --max-running 1"), "UNKNOWN_METHOD") // it is sent
}

// A suspended worker has the oldest waiting claim, but the next job goes to the worker that is awake.
func TestSuspendedWorkerGetsNoJob(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.make("root", "home", "--role", "worker")
	laptop := k.work("home", "--worker-name", "laptop", "--lanes", "default:1", "--", "true")
	k.as("web", exitOK, words("enqueue k --user ana --wait")...)
	k.work("home", "--worker-name", "desktop", "--lanes", "default:1", "--", "true")
	k.await("desktop", "worker", "list")
	if err := laptop.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // the silence is what is tested, and nothing outside the leader shows that it was noticed
	for range 2 {
		out, _ := k.as("web", exitOK, words("enqueue k --user ana --wait -o json")...)
		var res struct {
			Job struct {
				Worker  string
				Attempt int
			}
		}
		if err := json.Unmarshal([]byte(out), &res); err != nil || res.Job.Attempt != 1 || res.Job.Worker != "desktop" {
			t.Fatalf("want the first attempt on desktop: %v, %s", err, out)
		}
	}
	k.as("ops", exitOK, "worker", "drain", "desktop")
	if err := laptop.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	k.says("web", exitOK, words("enqueue k --user ana --wait"), "worker laptop")
}

// The session of a killed worker uses up its key's one slot. The next worker waits instead of exiting.
func TestWorkerRestartsWithinItsKey(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.make("root", "home", "--role", "worker", "--prefix", "shop_", "--max-slots", "1")
	k.as("root", exitOK, words("cluster settings set --lease 3s --heartbeat 1s")...) // so that a session expires soon
	args := words("--lanes shop_chat:1 -- true")
	first := k.work("home", args...)
	k.await("KEY shop_", "worker", "list")
	k.says("home", exitFailed, words("work --lanes shop_chat:2 -- true"), "OUTSIDE_KEY") // waiting cannot help
	second := k.work("home", args...)
	eventually(t, "the second worker says that it waits", func() bool { return strings.Contains(second.err.String(), "waiting for the previous session") })
	first.stop(t, syscall.SIGKILL)
	k.as("web", exitOK, words("enqueue k --user shop_ana --queue shop_chat --lease 1m")...)
	k.as("web", exitOK, words("job wait 1 --for 2m")...)
}

func TestTakeOverSkipsTheWait(t *testing.T) {
	t.Parallel()
	k := startTenants(t)
	k.make("root", "home", "--role", "worker", "--max-slots", "1")
	first := k.work("home", words("--worker-name w --lanes default:1 -- sleep 1000")...)
	k.as("web", exitOK, words("enqueue k --user ana --lease 1h")...)
	k.await("default 1/1", "worker", "list")
	first.stop(t, syscall.SIGKILL)
	k.work("home", words("--worker-name w --lanes default:1 --take-over -- true")...)
	k.as("web", exitOK, words("job wait 1 --for 2m")...)
}

func TestSetCertificatesNeedKey(t *testing.T) {
	t.Parallel()
	k := startWithKeys(t)
	set := words("cluster settings set certificates_need_key=true")
	k.says("ops", exitOK, words("cluster settings get"), "certificates_need_key false")
	if out, warning := k.as("root", exitOK, set...); !strings.Contains(warning, "no effect until auth is on") {
		t.Errorf("while auth is off: %s%s", out, warning)
	}
	k.says("ops", exitOK, words("cluster settings set max_queues=5"), "certificates_need_key true")
	k.says("root", exitOK, words("audit"), "root set_settings", "certificates")
}
