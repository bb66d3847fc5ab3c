package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// example is a program of examples/ whose callers have API keys.
type example struct {
	t       *testing.T
	cluster *harness.Cluster
	path    string
}

func (e example) command(ctx context.Context, secret string, args ...string) *exec.Cmd {
	c := exec.CommandContext(ctx, e.path, args...)
	c.Env = append(os.Environ(), "FAIRLANE_API_KEY="+secret, "FAIRLANE_ENDPOINTS="+strings.Join(e.cluster.Addresses(), ","))
	return c
}

// run to the end, and give what it printed.
func (e example) run(ctx context.Context, secret string, args ...string) string {
	e.t.Helper()
	out, err := e.command(ctx, secret, args...).CombinedOutput()
	if err != nil {
		e.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// printed is what a process prints while it runs.
type printed struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (p *printed) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *printed) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

// start a process that ends with the test; done is closed when it has ended.
func (e example) start(ctx context.Context, secret string, args ...string) (out *printed, process *os.Process, done <-chan struct{}) {
	e.t.Helper()
	out = new(printed)
	c := e.command(ctx, secret, args...)
	c.Stdout, c.Stderr = out, out
	harness.KillWithParent(c)
	if err := c.Start(); err != nil {
		e.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = c.Wait(); close(ended) }()
	e.t.Cleanup(func() { _ = c.Process.Kill(); <-ended })
	return out, c.Process, ended
}

func roles(r ...fairlanev1.Role) []fairlanev1.Role { return r }

const (
	asClient = fairlanev1.Role_ROLE_CLIENT
	asWorker = fairlanev1.Role_ROLE_WORKER
)

// secretOf a new key.
func secretOf(ctx context.Context, t *testing.T, c *harness.Cluster, key *fairlanev1.Key) string {
	t.Helper()
	secret, err := c.PutKey(ctx, key)
	if err != nil {
		t.Fatalf("key %s: %v", key.GetName(), err)
	}
	return secret
}

// ended waits for the end of a job.
func ended(ctx context.Context, t *testing.T, c *harness.Cluster, id uint64) (job *fairlanev1.Job) {
	t.Helper()
	await(ctx, t, fmt.Sprintf("job %d ends", id), func() bool {
		var err error
		if job, err = c.Get(ctx, id); err != nil {
			t.Fatal(err)
		}
		return job.GetFinishedMs() > 0
	})
	return job
}

// await until something is so.
func await(ctx context.Context, t *testing.T, what string, so func() bool) {
	t.Helper()
	for !so() {
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

// TestVolunteers runs examples/volunteers. Two workers whose keys are good for one queue ask for every queue, and get jobs of that one alone. One key is
// revoked while its worker has a job: the other worker gets that job, no attempt is charged, and the first gets nothing more, by the next leader neither.
func TestVolunteers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	built := buildExample(t, "volunteers")
	c := harness.Start(t, harness.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	program := example{t, c, built}
	secret := map[string]string{"site": secretOf(ctx, t, c, &fairlanev1.Key{Name: "site", Roles: roles(asClient), Users: []string{"*"}})}
	for _, name := range []string{"mia", "tom"} {
		secret[name] = secretOf(ctx, t, c, &fairlanev1.Key{Name: name, Roles: roles(asWorker), Queues: []string{"chat"}, MaxSlots: 1})
	}
	site, hangUp := c.As(secret["site"])
	defer hangUp()
	session, err := site.OpenSession(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(queue string) uint64 {
		made, err := site.Enqueue(ctx, session, &fairlanev1.NewJob{Kind: "answer", Queue: queue, User: "ana", Payload: &fairlanev1.NewJob_Json{Json: `{"Text":"WHY?"}`}})
		if err != nil {
			t.Fatal(err)
		}
		return made.GetId()
	}
	private := ask("private") // older than all that follow
	var questions []uint64
	for range 8 {
		questions = append(questions, ask("chat"))
	}

	mia, miaProcess, miaEnded := program.start(ctx, secret["mia"], "help")
	var had uint64
	signal := func(s syscall.Signal) {
		if err := miaProcess.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	// Freeze her in the middle of a job, so that she cannot finish it before the revocation.
	await(ctx, t, "Mia works on the third question or a later one", func() bool {
		lines := strings.Split(mia.String(), "\n")
		if len(lines) < 4 {
			return false
		}
		signal(syscall.SIGSTOP)
		if _, err := fmt.Sscanf(lines[len(lines)-2], "question %d:", &had); err != nil {
			t.Fatalf("%v:\n%s", err, mia)
		}
		if job, err := c.Get(ctx, had); err == nil && job.GetState() == fairlanev1.JobState_JOB_STATE_RUNNING {
			return true
		}
		signal(syscall.SIGCONT)
		return false
	})
	if err := c.RevokeKey(ctx, "mia"); err != nil {
		t.Fatal(err)
	}
	seen := strings.Count(mia.String(), "question")
	signal(syscall.SIGCONT)
	tom, _, _ := program.start(ctx, secret["tom"], "help")
	if said := program.run(ctx, secret["site"], "ask", "ben", "Who?"); said != "You said: who?" {
		t.Errorf("the site was told %q", said)
	}
	for _, id := range questions {
		if job := ended(ctx, t, c, id); job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetCharged() > 0 {
			t.Errorf("question %d: %v, %d attempts charged", id, job.GetState(), job.GetCharged())
		}
	}
	if !strings.Contains(tom.String(), fmt.Sprintf("question %d:", had)) {
		t.Errorf("Tom didn't get question %d that Mia had:\n%s", had, tom)
	}
	select {
	case <-miaEnded:
	case <-ctx.Done():
		t.Error("Mia's program goes on without a key")
	}
	leader, _, err := c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	guest, hangUpGuest := c.As(secret["mia"])
	defer hangUpGuest()
	if _, err := guest.Register(ctx, "mia", "chat:1"); !slices.Contains(keyRefusals, harness.Reason(err)) {
		t.Errorf("a revoked key registers at the next leader: %v", err)
	}
	if now := strings.Count(mia.String(), "question"); now != seen {
		t.Errorf("after its key was revoked the worker got %d more questions:\n%s", now-seen, mia)
	}
	if job, err := c.Get(ctx, private); err != nil || job.GetState() != fairlanev1.JobState_JOB_STATE_PENDING {
		t.Errorf("the job of another queue is %v: %v", job.GetState(), err)
	}
}

// TestStudio runs examples/studio: three people and an admin share a queue. Each sees his pictures whole and the others' redacted, counts as "own of all",
// and cancels none but his own.
func TestStudio(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	built := buildExample(t, "studio")
	c := harness.Start(t, harness.Options{Nodes: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	program := example{t, c, built}
	people := []string{"ana", "ben", "cleo"}
	secret := map[string]string{"painter": secretOf(ctx, t, c, &fairlanev1.Key{Name: "painter", Roles: roles(asWorker), Queues: []string{"pictures"}})}
	jobs := map[string][]uint64{}
	for i, name := range people {
		secret[name] = secretOf(ctx, t, c, &fairlanev1.Key{Name: name, Roles: roles(asClient)})
		for range i + 1 {
			var id uint64
			if _, err := fmt.Sscan(program.run(ctx, secret[name], "paint", "the secret of "+name), &id); err != nil {
				t.Fatal(err)
			}
			jobs[name] = append(jobs[name], id)
		}
	}
	for i, name := range people {
		if said, want := program.run(ctx, secret[name], "wall"), fmt.Sprintf("%d of 6 pending pictures are yours", i+1); said != want {
			t.Errorf("%s is told %q, want %q", name, said, want)
		}
		person, hangUp := c.As(secret[name])
		defer hangUp()
		checkStudioList(ctx, t, person, name, jobs)
		for other, ids := range jobs {
			session, err := person.OpenSession(ctx, uint64(100+i))
			if err != nil {
				t.Fatal(err)
			}
			if other != name {
				if _, err := person.Cancel(ctx, session, ids[0]); harness.Reason(err) != "NOT_YOURS" {
					t.Errorf("%s cancels a picture of %s: %v", name, other, err)
				}
			}
		}
	}
	admin, hangUp := c.As(harness.Secret(harness.RoleAdmin))
	defer hangUp()
	boss, err := admin.OpenSession(ctx, 7)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Cancel(ctx, boss, jobs["cleo"][0]); err != nil {
		t.Errorf("the admin cancels a picture: %v", err)
	}
	program.start(ctx, secret["painter"], "print")
	await(ctx, t, "all is painted", func() bool {
		return strings.HasSuffix(program.run(ctx, secret["ben"], "wall"), "0 of 0 pending pictures are yours")
	})
	for _, name := range people {
		person, hangUp := c.As(secret[name])
		defer hangUp()
		checkStudioList(ctx, t, person, name, jobs)
	}
	if job, err := c.Get(ctx, jobs["cleo"][0]); err != nil || job.GetCancelledBy() != "admin" || job.GetBy() != "cleo" {
		t.Errorf("job %v was enqueued by %q and cancelled by %q: %v", job.GetId(), job.GetBy(), job.GetCancelledBy(), err)
	}
}

// checkStudioList: the person sees all jobs, its own whole, and of the others nothing that somebody wrote.
func checkStudioList(ctx context.Context, t *testing.T, person *harness.Cluster, name string, jobs map[string][]uint64) {
	t.Helper()
	var all *fairlanev1.ListResponse
	err := person.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
		all, err = api.Jobs.List(ctx, &fairlanev1.ListRequest{})
		return err
	})
	if err != nil || len(all.GetJobs()) != 6 {
		t.Fatalf("%s sees %d jobs: %v", name, len(all.GetJobs()), err)
	}
	for _, listed := range all.GetJobs() {
		whole, err := person.Get(ctx, listed.GetId())
		if err != nil {
			t.Fatal(err)
		}
		own := slices.Contains(jobs[name], listed.GetId())
		for _, job := range []*fairlanev1.Job{listed, whole} {
			if job.GetRedacted() == own || (job.GetUser() == name) != own || (job.GetKind() == "paint") != own || job.GetQueue() != "pictures" || job.GetEnqueuedMs() == 0 {
				t.Errorf("%s sees job %v", name, job)
			}
		}
		if text := fmt.Sprint(whole, string(whole.GetResult())); strings.Contains(text, "the secret of") != own {
			t.Errorf("%s sees %s", name, text)
		}
	}
}
