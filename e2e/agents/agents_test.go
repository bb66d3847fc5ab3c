// Package agents runs the agent examples of the SDKs, with their real libraries, through faults.
package agents

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	jobsPerRound = 4
	callsPerJob  = 4 // three turns and a fallback
)

var support = fairlane.Define[string, string]("support")

func TestMain(m *testing.M) {
	if err := os.Chdir(".."); err != nil { // the harness builds the server from e2e
		panic(err)
	}
	code := m.Run()
	harness.RemoveBinary()
	os.Exit(code)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// examples returns the commands of the workers, without their names.
func examples(t *testing.T) map[string][]string {
	python := os.Getenv("AGENTS_PYTHON")
	if python == "" {
		testenv.Missing(t, "the libraries of the agent examples", "run e2e/agents/run")
	}
	return map[string][]string{
		"openai":    {python, "-m", "fairlane", "worker", "refund_agent", "--lanes", "default:4", "--take-over", "--worker-name"},
		"langgraph": {python, "-m", "fairlane", "worker", "refund_graph", "--lanes", "default:4", "--take-over", "--worker-name"},
		"ai":        {"node", "../sdk/js/build/agent.mjs"},
	}
}

func TestAgentsUnderChaos(t *testing.T) {
	testenv.Long(t)
	for name, command := range examples(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
			defer cancel()
			s := startService(ctx, t, command)
			random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
			faults := slices.Repeat([]string{"kill", "kill", "kill", "kill", "deploy", "leader"}, 5)
			random.Shuffle(len(faults), func(i, k int) { faults[i], faults[k] = faults[k], faults[i] })
			repeated := map[string]int{}
			for round, fault := range faults {
				if repeated[fault] += s.round(ctx, round, fault, 1+random.IntN(jobsPerRound*callsPerJob)); t.Failed() {
					t.Fatalf("round %d failed, with the fault %q", round, fault)
				}
			}
			if t.Logf("%d jobs; repeated calls by fault: %v", len(faults)*jobsPerRound, repeated); repeated["kill"] == 0 {
				t.Error("no kill interrupted a call")
			}
			s.checkPayments(len(faults) * jobsPerRound)
			s.cluster.CheckDigests(t)
		})
	}
}

// service is a cluster with authentication, workers and users, each with the least that it needs.
type service struct {
	t            *testing.T
	cluster      *harness.Cluster
	provider     *provider
	users        []*fairlane.Client
	command, env []string
	payments     *os.File // the workers' stdout
	workers      sync.Map // *exec.Cmd by name
}

func startService(ctx context.Context, t *testing.T, command []string) *service {
	s := &service{t: t, cluster: harness.Start(t, harness.Options{}), provider: &provider{calls: map[modelCall]int{}}, command: command}
	s.start(ctx, s.provider, 2, 2)
	return s
}

func (s *service) key(ctx context.Context, name string, role fairlanev1.Role, users ...string) string {
	secret, err := s.cluster.PutKey(ctx, &fairlanev1.Key{Name: name, Roles: []fairlanev1.Role{role}, Users: users})
	must(s.t, err)
	return secret
}

func (s *service) connect(key string) *fairlane.Client {
	client, err := fairlane.Open(fairlane.Config{Endpoints: s.cluster.Addresses(), APIKey: key, Logger: slog.New(slog.DiscardHandler)})
	must(s.t, err)
	s.t.Cleanup(func() { _ = client.Close() })
	return client
}

func (s *service) start(ctx context.Context, api http.Handler, users, workers int) {
	t, server := s.t, httptest.NewServer(api)
	t.Cleanup(server.Close)
	var names []string
	for n := range users {
		user := fmt.Sprint("u", n)
		names, s.users = append(names, user), append(s.users, s.connect(s.key(ctx, user, fairlanev1.Role_ROLE_CLIENT, user)))
	}
	s.env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+strings.Join(s.cluster.Addresses(), ","),
		"FAIRLANE_API_KEY="+s.key(ctx, "agents", fairlanev1.Role_ROLE_WORKER, names...), "OPENAI_BASE_URL="+server.URL, "no_proxy=127.0.0.1",
		"PYTHONPATH=../sdk/python:../sdk/python/examples")
	var err error
	s.payments, err = os.OpenFile(filepath.Join(t.TempDir(), "payments"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(t, err)
	t.Cleanup(func() { _ = s.payments.Close() })
	for n := range workers {
		s.startWorker(fmt.Sprint("w", n))
	}
}

func (s *service) startWorker(name string) {
	worker := exec.CommandContext(s.t.Context(), s.command[0], append(slices.Clone(s.command[1:]), name)...)
	worker.Env, worker.Stdout, worker.Stderr = append(slices.Clone(s.env), "OPENAI_API_KEY="+name), s.payments, s.t.Output()
	harness.KillWithParent(worker)
	must(s.t, worker.Start())
	s.workers.Store(name, worker)
	s.t.Cleanup(func() { _ = worker.Wait() })
}

// round runs jobs to their end, with a fault during one of their model calls. It returns the number of repeated calls.
func (s *service) round(ctx context.Context, round int, fault string, during int) (repeated int) {
	leader, _, err := s.cluster.Leader(ctx)
	must(s.t, err)
	repair := make(chan func(), 1)
	s.provider.arm(during, func(name string) {
		if fault == "leader" {
			leader.Kill()
			repair <- func() { must(s.t, s.cluster.Restart(ctx, leader)) }
			return
		}
		worker, _ := s.workers.Load(name)
		_ = worker.(*exec.Cmd).Process.Signal(map[string]os.Signal{"kill": syscall.SIGKILL, "deploy": syscall.SIGTERM}[fault])
		repair <- func() {
			if err := worker.(*exec.Cmd).Wait(); fault == "deploy" && err != nil {
				s.t.Errorf("a graceful shutdown: %v", err)
			}
			s.startWorker(name)
		}
	})
	var chats sync.WaitGroup
	defer chats.Wait()
	order := func(n int) string { return fmt.Sprintf("%d-%d", round, n) }
	for n := range jobsPerRound {
		job, err := support.Enqueue(ctx, s.users[n%2], order(n), fairlane.AsUser(fmt.Sprint("u", n%2)))
		must(s.t, err)
		chats.Go(func() {
			if err := chat(ctx, job.Handle, order(n)); err != nil {
				s.t.Errorf("order %s: %v", order(n), err)
			}
		})
	}
	select {
	case restart := <-repair:
		restart()
	case <-ctx.Done():
		s.t.Error("the workers made too few calls")
	}
	chats.Wait()
	for n := range jobsPerRound {
		again := s.provider.callsFor(order(n)) - callsPerJob
		if repeated += again; again != 0 && (again != 1 || fault != "kill") {
			s.t.Errorf("order %s repeated %d calls", order(n), again)
		}
	}
	return repeated
}

// chat follows a job and approves what it shows. It then reads the output again, like a reader that reconnects.
func chat(ctx context.Context, job *fairlane.Handle, order string) error {
	question := textOf(modelCall{order, primaryModel, 0}) + textOf(modelCall{order, fallbackModel, 1}) + "[Approve a refund of 20?] "
	answer := textOf(modelCall{order, primaryModel, 2})
	for _, reader := range []string{"live", "late"} {
		text := ""
		for chunk, err := range job.StreamAll(ctx) {
			if err != nil {
				return err
			}
			if chunk.Restarted {
				text = ""
			}
			if text += string(chunk.Data); !chunk.Waiting {
				continue
			}
			if text != question {
				return fmt.Errorf("the approver saw %q", text)
			}
			_, _ = job.Signal(ctx, "approve:call_1", true) // a repeated one can find the job finished
		}
		if text != question+answer {
			return fmt.Errorf("the %s reader has %q", reader, text)
		}
	}
	info, err := job.Wait(ctx)
	if err == nil && string(info.GetResult()) != fmt.Sprintf("%q", answer) {
		return fmt.Errorf("the result is %s", info.GetResult())
	}
	return err
}

// checkPayments allows for a payment that a kill repeated with the same idempotency key.
func (s *service) checkPayments(orders int) {
	text, err := os.ReadFile(s.payments.Name())
	must(s.t, err)
	paid, keys := map[string]bool{}, map[string]bool{}
	for line := range strings.Lines(string(text)) {
		var payment struct {
			Order, Key string
			Amount     int
		}
		if json.Unmarshal([]byte(line), &payment) != nil || payment.Amount != 20 {
			s.t.Errorf("a payment that was not approved: %s", line)
		}
		paid[payment.Order], keys[payment.Key] = true, true
	}
	if len(paid) != orders || len(keys) != orders {
		s.t.Errorf("%d of %d orders were refunded, with %d keys", len(paid), orders, len(keys))
	}
}
