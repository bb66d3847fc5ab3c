package fsm_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// agent is a worker of a team that runs resumable jobs as the SDKs do.
type agent struct {
	*team
	paid, postponed int
}

func (c *teams) agent(name string, quota *logv1.KeyQuota) *agent {
	a := &agent{team: c.team(name, quota)}
	a.register(&logv1.Register{Resumable: true})
	return a
}

func (a *agent) send(fence uint64, s *logv1.SaveCheckpoints) *logv1.Refusal {
	s.Session, s.Fence, s.Sequence = a.session, fence, a.index
	return a.apply(&logv1.Command{By: a.name, Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}).Results[0].GetRefusal()
}

// step pays for a step and saves it, unless the job is postponed.
func (a *agent) step(claim *logv1.ClaimResult, name string, value []byte) bool {
	a.t.Helper()
	if refusal := a.send(claim.GetFence(), &logv1.SaveCheckpoints{StartsStep: true}); refusal != nil {
		if a.postponed++; refusal.GetReason() != logv1.Reason_REASON_LOST_CLAIM {
			a.t.Fatal(refusal)
		}
		return false
	}
	a.paid++
	step := &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name, Value: value}
	if refusal := a.send(claim.GetFence(), &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{step}}); refusal != nil {
		a.t.Fatalf("a paid step cannot be saved: %v", refusal)
	}
	return true
}

// fanOut enqueues children and waits for them, unless the job is postponed.
func (a *agent) fanOut(claim *logv1.ClaimResult, children int, payload []byte) {
	a.t.Helper()
	e := &logv1.EnqueueChildren{Session: a.session, Fence: claim.GetFence()}
	for i := range children {
		e.Children = append(e.Children, &logv1.NewChild{Name: fmt.Sprint(i), Job: &logv1.NewJob{Kind: "k", Queue: a.name + "_q", Payload: payload}})
	}
	res := a.apply(&logv1.Command{By: a.name, Op: &logv1.Command_EnqueueChildren{EnqueueChildren: e}}).Results[0]
	switch {
	case res.GetRefusal().GetReason() == logv1.Reason_REASON_LOST_CLAIM:
		a.postponed++
	case len(res.GetChildren().GetJobs()) != children:
		a.t.Fatalf("the children were refused: %v", res)
	default:
		a.finish(claim.GetFence(), &logv1.Finish{Outcome: &logv1.Finish_Suspend{Suspend: &logv1.Suspend{}}})
	}
}

// TestFullBacklogDrains fills the state or a quota with jobs, which sleep between their steps or wait
// for children. So all of them would begin before any has finished.
func TestFullBacklogDrains(t *testing.T) {
	eachOfSeeds(t, 3, func(seed uint64) error {
		random, cluster := rand.New(rand.NewPCG(seed, 0)), inSmallState(t)
		var quota *logv1.KeyQuota
		users, steps, fansOut := 1+random.IntN(2)*500, 2+random.IntN(6), seed%3 == 1
		if seed%3 == 2 {
			quota = &logv1.KeyQuota{MaxBytes: mib}
		}
		a, value := cluster.agent([]string{"shop", ""}[random.IntN(2)*int(count(quota == nil))], quota), make([]byte, 30*kib)
		jobs := 0
		for ; ; jobs++ {
			if _, refusal := a.try(&logv1.NewJob{User: fmt.Sprint(jobs % users), Payload: value[:10*kib]}); refusal != nil {
				break
			}
		}
		for rounds := 0; cluster.m.Totals().Jobs > 0; {
			claim := a.claim()
			r := claim.GetJob().GetResume()
			switch {
			case claim.GetFence() == 0:
				if cluster.pass(1000); rounds == 20_000 {
					return fmt.Errorf("%d of %d jobs never finish", cluster.m.Totals().Jobs, jobs)
				}
				rounds++
			case r.GetParent() != 0 || r.GetChildren() != nil || int(r.GetCheckpoints()) == steps:
				if missing := cluster.m.Children(fsm.JobID(claim.GetJob().GetId()), 0, nil, func(*logv1.Job) bool { return true }); missing > 0 {
					return fmt.Errorf("a parent lost %d results", missing)
				}
				a.finish(claim.GetFence(), succeeds(5*kib))
			case fansOut:
				a.fanOut(claim, 5, value[:10*kib])
			case a.step(claim, fmt.Sprint(r.GetCheckpoints()), value):
				a.finish(claim.GetFence(), &logv1.Finish{Outcome: &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: 1000}}})
			}
		}
		fills := !fansOut || users > 1 // one user's children run before that user's next parent
		if cluster.reboot(); fills && a.postponed == 0 || !fansOut && a.paid != jobs*steps {
			return fmt.Errorf("%d paid steps for %d jobs, %d postponed", a.paid, jobs, a.postponed)
		}
		return nil
	})
}

// TestConcurrentJobsFinish runs 64 jobs side by side, whose steps need three times a limit. A worker
// of release 0.4 ignores the request to release a job, and resends a rejected save.
func TestConcurrentJobsFinish(t *testing.T) {
	const jobs, steps = 64, 12
	for _, quota := range []int64{0, smallState / 4} {
		for _, releases := range []bool{true, false} {
			cluster := inSmallState(t)
			a, size := cluster.agent("shop", &logv1.KeyQuota{MaxBytes: quota}), 3*cmp.Or(quota, smallState)/jobs/steps
			ids := times(jobs, func() uint64 { return a.enqueue(&logv1.NewJob{}) })
			for round := 0; cluster.m.Totals().Jobs > 0; round++ {
				if cluster.pass(1000); round == 5000 {
					t.Fatalf("quota %d, releases %t: %d jobs never finish", quota, releases, cluster.m.Totals().Jobs)
				}
				for claim := a.claim(); claim.GetFence() != 0; claim = a.claim() {
					a.send(claim.GetFence(), &logv1.SaveCheckpoints{StartsStep: true})
				}
				for _, id := range ids {
					j := cluster.job(id)
					if j.GetState() != logv1.State_STATE_RUNNING {
						continue
					}
					if j.GetResume().GetCheckpoints() == steps {
						a.finish(j.GetFence(), succeeds(0))
					} else if res := a.saveStep(j.GetFence(), size); releases && res.GetRefusal() != nil {
						t.Fatalf("quota %d: a paid step cannot be saved: %v", quota, res)
					} else if releases && res.GetSave().GetUsedUp() != "" {
						a.must(&logv1.Command{By: a.name, Op: &logv1.Command_Release{Release: &logv1.Release{Session: a.session, Fences: []uint64{j.GetFence()}}}})
					}
				}
				if round%50 == 8 {
					cluster.reboot()
				}
			}
		}
	}
}

func (a *agent) saveStep(fence uint64, size int64) *logv1.Result {
	step := &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprint(a.index), Value: make([]byte, size)}
	s := &logv1.SaveCheckpoints{Session: a.session, Fence: fence, Sequence: a.index, Checkpoints: []*logv1.NewCheckpoint{step}}
	return a.apply(&logv1.Command{By: a.name, Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}).Results[0]
}

func TestUserBeyondAQuotaWaitsForNoOtherUser(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{MaxBytesPerUser: proto.Int64(100 * kib)})
	a := cluster.agent("shop", nil)
	for _, user := range []string{"ana", "ben"} {
		fences := times(2, func() uint64 {
			a.enqueue(&logv1.NewJob{User: user})
			claim := a.claim()
			a.step(claim, "first", make([]byte, 65*kib))
			return claim.GetFence()
		})
		for i, want := range []string{"", "the quota max_bytes of its user"} {
			if res := a.saveStep(fences[i], kib); res.GetRefusal() != nil || res.GetSave().GetUsedUp() != want {
				t.Errorf("job %d of %s: %v", i, user, res)
			}
		}
	}
	cluster.reboot()
}

func TestStartedWorkOfOneTeamStopsNoOther(t *testing.T) {
	cluster := inSmallState(t)
	greedy, modest := cluster.agent("greedy", nil), cluster.agent("modest", nil)
	var fences []uint64
	for range 5 {
		greedy.enqueue(&logv1.NewJob{})
		claim := greedy.claim()
		greedy.step(claim, "first", nil)
		fences = append(fences, claim.GetFence())
	}
	waiting := greedy.enqueue(&logv1.NewJob{})
	for i := 0; ; i++ {
		step := &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprint(i), Value: make([]byte, 100*kib)}
		if refusal := greedy.send(fences[i%5], &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{step}}); refusal != nil {
			if used := cluster.m.Totals().Bytes; refusal.GetReason() != logv1.Reason_REASON_STATE_FULL || used > smallState*2 {
				t.Fatalf("%v with %d bytes", refusal, used)
			}
			break
		}
	}
	if greedy.step(greedy.claim(), "first", nil) {
		t.Error("another job began")
	}
	if j := cluster.job(waiting); j.GetState() != logv1.State_STATE_SCHEDULED || j.GetCharged() != 0 || !strings.Contains(j.GetError(), "max_state_bytes") {
		t.Errorf("the postponed job is %v", j)
	}
	modest.enqueue(&logv1.NewJob{})
	if !modest.step(modest.claim(), "first", make([]byte, kib)) {
		t.Error("the other team's job was postponed")
	}
	cluster.reboot()
}

func TestOutputStreamsBesideAFullBacklog(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{MaxStateBytes: proto.Int64(smallState)})
	shop := cluster.team("shop", nil)
	for refusal := (*logv1.Refusal)(nil); refusal == nil; {
		_, refusal = shop.try(&logv1.NewJob{Payload: make([]byte, 10*kib)})
	}
	part := &logv1.OutputPart{Fence: shop.claim().GetFence(), Data: make([]byte, 100*kib)}
	res := cluster.must(&logv1.Command{By: "shop", Op: &logv1.Command_Output{Output: &logv1.Output{Session: shop.session, Parts: []*logv1.OutputPart{part}}}})
	if refusal := res.GetOutput().GetStatuses()[0].GetRefusal(); refusal != nil {
		t.Error(refusal)
	}
}
