package deploy

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// caller reaches a cluster from outside its containers.
type caller struct{ endpoints, ca, key string }

func (c caller) command(args ...string) *exec.Cmd {
	command := exec.Command(binary, append([]string{"--timeout=1m"}, args...)...)
	command.Env = []string{"FAIRLANE_ENDPOINTS=" + c.endpoints, "FAIRLANE_TLS_CA=" + c.ca, "FAIRLANE_API_KEY=" + c.key}
	return command
}

func (c caller) run(args ...string) (string, error) { return output(c.command(args...)) }

func (c caller) must(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.run(args...)
	check(t, err)
	return out
}

func (c caller) checkAuthIsOn(t *testing.T) {
	t.Helper()
	c.key = ""
	if _, err := c.run("queue", "list"); err == nil || !strings.Contains(err.Error(), "API key") {
		t.Fatalf("a request without a key: %v", err)
	}
}

// members returns the sorted IDs of the voters, and the number of other members.
func (c caller) members(t *testing.T) (voters []string, others int, err error) {
	out, err := c.run("cluster", "status", "--self", "-o", "json")
	if err != nil {
		return nil, 0, err
	}
	for _, member := range decode[struct{ Members []object }](t, out).Members {
		if member["voter"] == true {
			voters = append(voters, member["nodeId"].(string))
		} else {
			others++
		}
	}
	slices.Sort(voters)
	return voters, others, nil
}

// settled waits for exactly n healthy voters with the same state, and returns their IDs.
func (c caller) settled(t *testing.T, n int) (voters []string) {
	t.Helper()
	eventually(t, func() (err error) {
		var others int
		if voters, others, err = c.members(t); err == nil && (len(voters) != n || others != 0) {
			err = fmt.Errorf("%d voters and %d other members, want %d voters", len(voters), others, n)
		}
		if err == nil {
			_, err = c.run("cluster", "verify", "--wait=3s")
		}
		return err
	})
	return voters
}

// replacedOne waits until a new node has taken the place of exactly one of the voters.
func (c caller) replacedOne(t *testing.T, voters []string) (now []string) {
	t.Helper()
	eventually(t, func() error {
		if now = c.settled(t, len(voters)); common(now, voters) != len(voters)-1 {
			return fmt.Errorf("the voters %v became %v", voters, now)
		}
		return nil
	})
	return now
}

func common(a, b []string) int {
	return len(slices.DeleteFunc(slices.Clone(a), func(id string) bool { return !slices.Contains(b, id) }))
}

// load enqueues numbered jobs for three users. The example worker returns each payload.
type load struct {
	client  *fairlane.Client
	stop    context.CancelFunc
	running sync.WaitGroup
	newest  atomic.Pointer[fairlane.Handle]
	jobs    []*fairlane.Handle
	longest time.Duration
}

func startLoad(t *testing.T, admin caller) *load {
	key := admin.must(t, "key", "create", "web", "--role=client", "--user=*")
	client, err := fairlane.Open(fairlane.Config{Endpoints: strings.Split(admin.endpoints, ","), TLSCAFile: admin.ca, APIKey: key})
	check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	l := &load{client: client, stop: stop}
	l.running.Go(func() {
		for n := 0; pause(ctx, 100*time.Millisecond); n++ {
			began := time.Now()
			// With one attempt, a job fails if a restart costs it its worker or its lease.
			job, err := client.Enqueue(t.Context(), "echo", n, fairlane.AsUser(fmt.Sprint("user", n%3)), fairlane.MaxAttempts(1))
			if err != nil {
				t.Errorf("enqueue %d: %v", n, err)
				return
			}
			l.jobs, l.longest = append(l.jobs, job), max(l.longest, time.Since(began))
			l.newest.Store(job)
		}
	})
	t.Cleanup(func() { l.running.Wait(); client.Close() })
	return l
}

// progresses waits until a job that was enqueued from now on has finished.
func (l *load) progresses(t *testing.T, step string) {
	t.Helper()
	for range 2 { // the first may already be committed
		before := l.newest.Load()
		eventually(t, func() error {
			if l.newest.Load() == before {
				return fmt.Errorf("%s: no enqueue succeeds", step)
			}
			return nil
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := l.client.Wait(ctx, l.newest.Load().ID)
	check(t, err)
	t.Logf("%s %s", time.Now().Format(time.TimeOnly), step)
}

// verify checks that each acknowledged job has its own result, and that no other job exists.
func (l *load) verify(t *testing.T) {
	l.stop()
	l.running.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for n, job := range l.jobs {
		info, err := l.client.Wait(ctx, job.ID)
		check(t, err)
		if result, err := fairlane.ResultOf[int](info); err != nil || result != n {
			t.Fatalf("job %d returned %d, %v; want %d", job.ID, result, err, n)
		}
	}
	stored := 0
	for _, err := range l.client.Jobs(ctx, fairlane.JobFilter{}) {
		check(t, err)
		stored++
	}
	if stored != len(l.jobs) {
		t.Fatalf("%d jobs exist, but %d were enqueued", stored, len(l.jobs))
	}
	t.Logf("%d jobs succeeded at their first attempt; the slowest enqueue took %v", stored, l.longest.Round(time.Millisecond))
}
