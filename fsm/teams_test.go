package fsm_test

import (
	"bytes"
	"cmp"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const kib, mib = 1 << 10, 1 << 20

// teams is a cluster that several teams share. A refusal that a method does not return fails the test.
type teams struct {
	t testing.TB
	still
	workers int
}

// team has an API key with a prefix, unless its name is empty.
type team struct {
	*teams
	name    string
	session uint64 // of its first worker
}

func newTeams(t testing.TB, settings *logv1.Settings) *teams {
	c := &teams{t: t, still: still{m: fsm.New(), wall: 1_000_000}}
	settings.ReservePercent = cmp.Or(settings.ReservePercent, proto.Int32(5))
	c.must(settingsCommand(settings))
	return c
}

func (c *teams) must(command *logv1.Command) *logv1.Result {
	c.t.Helper()
	res, err := c.do(command)
	if err != nil {
		c.t.Fatalf("%.300s ... %v", err, c.apply(command).Results[0].GetRefusal())
	}
	return res
}

// pass lets wall time pass, with a batch for each timer as a leader proposes them.
func (c *teams) pass(ms int64) {
	for end := c.wall + ms; ; {
		for c.apply().More {
		}
		due, _, any, _ := c.m.NextTimers()
		if !any || due > end {
			c.wall = end
			return
		}
		c.wall = max(due, c.wall+1)
	}
}

// reboot continues with a machine that is restored from a snapshot, which checks all invariants.
func (c *teams) reboot() {
	c.t.Helper()
	if err := c.m.CheckInvariants(); err != nil {
		c.t.Fatal(err)
	}
	m, err := restored(c.m)
	if err != nil {
		c.t.Fatal(err)
	}
	c.m = m
}

// exist counts the jobs that still have their values.
func (c *teams) exist(ids ...uint64) (n int) {
	for _, id := range ids {
		if j, ok := c.m.Job(fsm.JobID(id)); ok && !j.GetValuesDropped() {
			n++
		}
	}
	return n
}

func (c *teams) job(id uint64) *logv1.Job {
	j, _ := c.m.Job(fsm.JobID(id))
	return j
}

func (c *teams) team(name string, quota *logv1.KeyQuota) *team {
	if name != "" {
		key := &logv1.ApiKey{Name: name, Prefix: name + "_", AllUsers: true, Quota: quota,
			Roles: []logv1.Role{logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}}
		c.must(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}})
	}
	return &team{teams: c, name: name}
}

// register starts a worker for the team's queue.
func (n *team) register(r *logv1.Register) (uint64, *logv1.Refusal) {
	n.workers++
	r.Name, r.Lanes = fmt.Sprint(n.name, "_w", n.workers), []*logv1.Lane{{Chain: []string{n.name + "_q"}, Slots: 100}}
	res := n.apply(&logv1.Command{By: n.name, Op: &logv1.Command_Register{Register: r}}).Results[0]
	n.session = cmp.Or(n.session, res.GetSession().GetSession())
	return res.GetSession().GetSession(), res.GetRefusal()
}

func (n *team) try(job *logv1.NewJob) (uint64, *logv1.Refusal) {
	job.Kind, job.Queue, job.User = "k", n.name+"_q", n.name+"_"+job.User
	enqueue := &logv1.Command{By: n.name, Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
	out := n.must(enqueue).GetEnqueue().GetOutcomes()[0]
	return out.GetJob(), out.GetRefusal()
}

func (n *team) enqueue(job *logv1.NewJob) uint64 {
	n.t.Helper()
	id, refusal := n.try(job)
	if refusal != nil {
		n.t.Fatalf("%s was refused: %v", n.name, refusal)
	}
	return id
}

func (n *team) claim() *logv1.ClaimResult {
	if n.session == 0 {
		n.register(&logv1.Register{})
	}
	claim := claimBy(n.session)
	claim.By = n.name
	return n.must(claim).GetClaim()
}

func (n *team) finish(fence uint64, f *logv1.Finish) {
	f.Session, f.Fence = n.session, fence
	n.must(&logv1.Command{By: n.name, Op: &logv1.Command_Finish{Finish: f}})
}

// run enqueues a job of a user and ends its first attempt.
func (n *team) run(user string, f *logv1.Finish) uint64 {
	n.t.Helper()
	id := n.enqueue(&logv1.NewJob{User: user})
	n.finish(n.claim().GetFence(), f)
	return id
}

func succeeds(size int) *logv1.Finish {
	return &logv1.Finish{Outcome: &logv1.Finish_Success{Success: &logv1.Success{Result: make([]byte, size)}}}
}

func discards(size int) *logv1.Finish {
	return &logv1.Finish{Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: string(bytes.Repeat([]byte("e"), size)), Discard: true}}}
}

// retries is a failure with output, after which the job waits for a day.
func retries(errorBytes, outputBytes int) *logv1.Finish {
	f := discards(errorBytes)
	f.GetFailure().Discard, f.GetFailure().RetryAfterMs = false, proto.Int64(86_400_000)
	f.Rest = &logv1.OutputRest{Data: make([]byte, outputBytes)}
	return f
}

func times(n int, run func() uint64) (ids []uint64) {
	for range n {
		ids = append(ids, run())
	}
	return ids
}
