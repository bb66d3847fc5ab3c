package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// paidAPI counts its calls, and asks the cluster whether the step of each has been saved already.
type paidAPI struct {
	t      *testing.T
	ctx    context.Context
	client *fairlane.Client

	stepped, stepless atomic.Int64
	lastWorker        atomic.Int64

	mu     sync.Mutex
	latest map[fairlane.JobID]int // the highest attempt that has called
	late   map[paidCall]int       // calls of attempts that a later one had overtaken, by job and attempt
}

func (a *paidAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call paidCall
	if json.NewDecoder(r.Body).Decode(&call) != nil {
		return // its worker was killed
	}
	if a.lastWorker.Store(int64(call.Worker)); call.Stepped {
		a.stepped.Add(1)
		a.check(call)
	} else {
		a.stepless.Add(1)
	}
	_ = sleep(a.ctx, 40*time.Millisecond)
	_ = json.NewEncoder(w).Encode(call.Input + 1)
}

func (a *paidAPI) check(call paidCall) {
	a.mu.Lock()
	if call.Attempt < a.latest[call.Job] {
		// A worker can freeze between the start of a step and its call, but must start no other step afterwards.
		attempt := paidCall{Job: call.Job, Attempt: call.Attempt}
		if a.late[attempt]++; a.late[attempt] > 1 {
			a.t.Errorf("a stale attempt went on: %+v", call)
		}
	}
	a.latest[call.Job] = max(a.latest[call.Job], call.Attempt)
	a.mu.Unlock()
	for saved, err := range a.client.Checkpoints(a.ctx, call.Job) {
		if err != nil && a.ctx.Err() == nil {
			a.t.Error(err)
		}
		if saved.GetType() == fairlane.CheckpointStep && saved.GetName() == call.Step && int(saved.GetAttempt()) < call.Attempt {
			a.t.Errorf("a saved step ran again: %+v, saved as %v", call, saved)
		}
	}
}

// TestStepsUnderChaos runs the same jobs with and without steps, through killed workers, frozen workers
// that return, and killed leaders.
func TestStepsUnderChaos(t *testing.T) {
	testenv.Long(t)
	jobs, faults := 500, slices.Concat(slices.Repeat([]string{"kill"}, 50), slices.Repeat([]string{"freeze", "leader"}, 10))
	if !*full {
		t.Parallel()
		jobs, faults = 40, []string{"kill", "kill", "kill", "kill", "freeze", "leader"}
	}
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	random.Shuffle(len(faults), func(i, k int) { faults[i], faults[k] = faults[k], faults[i] })
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	cluster := harness.Start(t, harness.Options{Env: []string{harness.SnapshotEvery(500)}})
	client := quietClient(t, cluster, harness.RoleClient)
	api := &paidAPI{t: t, ctx: ctx, client: client, latest: map[fairlane.JobID]int{}, late: map[paidCall]int{}}
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	secret := secretOf(ctx, t, cluster, &fairlanev1.Key{Name: "paying", Roles: roles(asWorker, asClient), Users: []string{"*"}, CallsPerSecond: -1})
	workers := map[int]*exec.Cmd{} // that are neither dead nor frozen
	start := func() {
		worker := startPayingWorker(t, cluster, server.URL, secret)
		workers[worker.Process.Pid] = worker
	}
	for range 3 {
		start()
	}

	var stepped, stepless []*fairlane.Handle
	for round, fault := range faults {
		before := api.stepped.Load()
		for n := len(stepped); n < jobs*(round+1)/len(faults); n++ {
			user := fairlane.AsUser(fmt.Sprint("u", n%5))
			stepped = append(stepped, checked(steppedTask.Enqueue(ctx, client, 100*n, user))(t).Handle)
			stepless = append(stepless, checked(steplessTask.Enqueue(ctx, client, 100*n, user))(t).Handle)
		}
		var victim *exec.Cmd
		progress := 1 + random.Int64N(int64(jobs/len(faults)*paidSteps*3/4))
		await(ctx, t, "a worker pays", func() bool {
			victim = workers[int(api.lastWorker.Load())]
			return api.stepped.Load() >= before+progress && victim != nil
		})
		switch fault {
		case "kill":
			_ = victim.Process.Kill()
			delete(workers, victim.Process.Pid)
			start()
		case "freeze":
			_ = victim.Process.Signal(syscall.SIGSTOP)
			_ = sleep(ctx, paidLease+1500*time.Millisecond)
			_ = victim.Process.Signal(syscall.SIGCONT)
		case "leader":
			restartLeader(ctx, t, cluster, new(atomic.Int64))
		}
	}
	attempts := checkPaidResults(ctx, t, stepped, true) + checkPaidResults(ctx, t, stepless, false)
	checkPaidChildren(ctx, t, client, jobs)
	api.mu.Lock()
	defer api.mu.Unlock()
	needed := int64(jobs * paidSteps)
	t.Logf("%d faults, %d lost attempts. Of %d calls, %d were repeated with steps (%d by a frozen worker after it returned), and %d without",
		len(faults), attempts, needed, api.stepped.Load()-needed, len(api.late), api.stepless.Load()-needed)
	if attempts == 0 {
		t.Error("no fault ended an attempt")
	}
	cluster.CheckDigests(t)
}

func checkPaidResults(ctx context.Context, t *testing.T, jobs []*fairlane.Handle, stepped bool) (lostAttempts int32) {
	for n, job := range jobs {
		var want []int
		for i := range paidSteps {
			want = append(want, 100*n+i+1)
		}
		if stepped {
			want = append(want, 2*want[3], 2*want[4])
		}
		info := checked(job.Wait(ctx))(t)
		if lostAttempts += info.GetCharged(); string(info.GetResult()) != string(checked(json.Marshal(want))(t)) {
			t.Errorf("want the result %v: %v", want, info)
		}
	}
	return lostAttempts
}

func checkPaidChildren(ctx context.Context, t *testing.T, client *fairlane.Client, parents int) {
	children := map[string]int{}
	await(ctx, t, "every child is listed", func() bool {
		clear(children)
		for job, err := range client.Jobs(ctx, fairlane.JobFilter{}.Kind(doubleTask.Kind())) {
			if err != nil {
				t.Fatal(err)
			}
			children[fmt.Sprint(job.GetChildName(), " of job ", job.GetParent())]++
		}
		return len(children) >= 2*parents
	})
	for child, n := range children {
		if n != 1 || len(children) != 2*parents {
			t.Fatalf("%d children, and %d jobs are the child %s", len(children), n, child)
		}
	}
}
