// Package models tests the gateway and the HTTP worker with real llama-server processes and the
// openai packages for Python and Node.
package models

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	patience = 2 * time.Minute

	pending   = fairlanev1.JobState_JOB_STATE_PENDING
	succeeded = fairlanev1.JobState_JOB_STATE_SUCCEEDED
	failed    = fairlanev1.JobState_JOB_STATE_FAILED
	cancelled = fairlanev1.JobState_JOB_STATE_CANCELLED
)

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

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// awaitText waits until the response to a GET contains the text.
func (e endpoint) awaitText(t *testing.T, path, text string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, e.url+path, nil)
	must(t, err)
	request.Header.Set("Authorization", "Bearer "+e.key)
	await(t, text+" in "+path, func() bool {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return strings.Contains(string(body), text)
	})
}

// command prepares a process that is killed when the test ends or hangs.
func command(t *testing.T, name string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	t.Cleanup(cancel)
	process := exec.CommandContext(ctx, name, args...)
	process.Env, process.Stderr = append(os.Environ(), "no_proxy=127.0.0.1"), t.Output()
	harness.KillWithParent(process)
	return process
}

func start(t *testing.T, process *exec.Cmd) {
	must(t, process.Start())
	t.Cleanup(func() { kill(process) })
}

func kill(process *exec.Cmd) {
	_ = process.Process.Kill()
	_ = process.Wait()
}

// service is three nodes, a gateway and a client in each language.
type service struct {
	t       *testing.T
	cluster *harness.Cluster
	gateway endpoint // with the key "app"
	clients []*client
}

func startService(t *testing.T) *service {
	testenv.Long(t)
	if os.Getenv("MODELS_PYTHON") == "" {
		testenv.Missing(t, "llama-server and the openai packages", "run e2e/models/run")
	}
	t.Parallel()
	s := &service{t: t, cluster: harness.Start(t, harness.Options{}), clients: startClients(t)}
	address := testenv.ReservedAddress(t)
	s.gateway = endpoint{"http://" + address, s.key("app", fairlanev1.Role_ROLE_CLIENT)}
	start(t, s.fairlane("", "gateway", "--listen", address))
	return s
}

func (s *service) key(name string, role fairlanev1.Role) string {
	key := &fairlanev1.Key{Name: name, Roles: []fairlanev1.Role{role}, Users: []string{"ana"}, Queues: []string{"llm"}}
	secret, err := s.cluster.PutKey(s.t.Context(), key)
	must(s.t, err)
	return secret
}

func (s *service) fairlane(key string, args ...string) *exec.Cmd {
	binary, err := harness.Binary()
	must(s.t, err)
	process := command(s.t, binary, args...)
	process.Env = append(process.Env, "FAIRLANE_ENDPOINTS="+strings.Join(s.cluster.Addresses(), ","), "FAIRLANE_API_KEY="+key)
	return process
}

func (s *service) job(id uint64) *fairlanev1.Job {
	s.t.Helper()
	job, err := s.cluster.Get(s.t.Context(), id)
	must(s.t, err)
	return job
}

func (s *service) jobs(states ...fairlanev1.JobState) (jobs []*fairlanev1.Job) {
	must(s.t, s.cluster.Any(s.t.Context(), func(ctx context.Context, api harness.API) error {
		page, err := api.Jobs.List(ctx, &fairlanev1.ListRequest{Filter: &fairlanev1.JobFilter{States: states}})
		jobs = page.GetJobs()
		return err
	}))
	return jobs
}

// finished waits for a job to finish, and checks that it has one of the states.
func (s *service) finished(id uint64, states ...fairlanev1.JobState) *fairlanev1.Job {
	s.t.Helper()
	await(s.t, "the job to finish", func() bool { return s.job(id).FinishedMs != 0 })
	job := s.job(id)
	if !slices.Contains(states, job.State) {
		s.t.Errorf("job %d is %v, want %v: %s", id, job.State, states, job.Error)
	}
	return job
}
