package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// agents is a sim with one worker, whose jobs run steps as docs/replay-protocol.md describes.
type agents struct {
	*sim
	session uint64
	active  []*stepper
	// plan returns how many steps a job has, and what each costs.
	plan func(*logv1.Job) (steps int, cost int64)
	// calls has the cost of each step at the time of its start, and tokens the sums by user.
	calls    []providerCall
	tokens   sums
	reported int64
	finished []*logv1.Job
}

type providerCall struct{ atMs, cost int64 }

type stepper struct {
	*agents
	job             *logv1.Job
	sequence        uint64
	paid            uint32
	cost, stepEndMs int64
	waits           bool
}

const (
	agentTickMs = 50
	agentStepMs = 400
)

func newAgents(t *testing.T, lanes string, numbers *logv1.LimitNumbers) *agents {
	w := &agents{sim: newSim(t, 0, inTurns), tokens: sums{}}
	w.register(lanes)
	w.change("llm", &logv1.LimitSettings{Numbers: numbers, Steps: proto.Bool(true)})
	return w
}

func (w *agents) register(lanes string) {
	r := &logv1.Register{Name: "w", Nonce: w.session + 1, Lanes: lanesOf(lanes), Resumable: true, Kinds: []string{"k"}}
	w.session = w.must(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).GetSession().GetSession()
}

func (w *agents) change(limit string, s *logv1.LimitSettings) {
	w.must(limitCommand(&logv1.SetLimit{Name: limit, Settings: s}))
}

func (w *agents) pause(limit string, ms int64) {
	w.must(&logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: limit, ForMs: ms}}})
}

// take claims a job, or returns nil.
func (w *agents) take() *stepper {
	j := w.must(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: w.session}}}).GetClaim().GetJob()
	if j == nil {
		return nil
	}
	return &stepper{agents: w, job: proto.CloneOf(j)}
}

func (a *stepper) send(s *logv1.SaveCheckpoints) *logv1.StepGrant {
	a.t.Helper()
	if s.Session, s.Fence = a.session, a.job.GetFence(); s.GetSequence() == 0 {
		a.sequence++
		s.Sequence = a.sequence
	}
	return a.must(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: s}}).GetSave().GetGrant()
}

// paidStep returns the request that saves one more step with a cost.
func (a *stepper) paidStep(cost int64) *logv1.SaveCheckpoints {
	a.paid, a.cost, a.reported = a.paid+1, a.cost+cost, a.reported+cost
	step := &logv1.NewCheckpoint{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: fmt.Sprint(a.job.GetAttempt(), ".", a.paid)}
	return &logv1.SaveCheckpoints{Checkpoints: []*logv1.NewCheckpoint{step}, Cost: proto.Int64(a.cost), Steps: &logv1.StepCounts{Paid: a.paid}}
}

func (a *stepper) await(steps uint32) {
	a.send(&logv1.SaveCheckpoints{Steps: &logv1.StepCounts{Paid: a.paid, Waiting: steps}})
}

// granted returns how many steps may start.
func (a *stepper) granted() uint32 {
	grant, _ := a.m.StepGrant(fsm.Fence(a.job.GetFence()))
	return grant.GetSteps() - a.paid
}

func (a *stepper) finish(f *logv1.Finish) {
	if f.Session, f.Fence = a.session, a.job.GetFence(); f.Outcome == nil {
		f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{}}
	}
	a.must(&logv1.Command{Op: &logv1.Command_Finish{Finish: f}})
}

func (a *stepper) release() {
	a.must(&logv1.Command{Op: &logv1.Command_Release{Release: &logv1.Release{Session: a.session, Fences: []uint64{a.job.GetFence()}}}})
}

// advance reports whether the job has finished.
func (a *stepper) advance() bool {
	steps, cost := a.plan(a.job)
	if a.stepEndMs > a.wall {
		return false
	}
	if a.stepEndMs != 0 {
		a.stepEndMs = 0
		a.send(a.paidStep(cost))
	}
	switch {
	case int(a.job.GetResume().GetCheckpoints()+a.paid) >= steps:
		a.finish(&logv1.Finish{Cost: &a.cost})
		a.finished = append(a.finished, a.job)
		return true
	case a.granted() > 0:
		a.waits, a.stepEndMs = false, a.wall+agentStepMs
		a.calls = append(a.calls, providerCall{a.wall, cost})
		a.tokens[a.job.GetUser()] += cost
	case !a.waits:
		a.waits = true
		a.await(1)
	}
	return false
}

// work runs the jobs for some seconds.
func (w *agents) work(seconds int) {
	for range seconds * 1000 / agentTickMs {
		w.wall, w.mono = w.wall+agentTickMs, w.mono+agentTickMs
		for a := w.take(); a != nil; a = w.take() {
			w.active = append(w.active, a)
		}
		w.active = slices.DeleteFunc(w.active, (*stepper).advance)
	}
	w.run(0)
}

// overshoot returns the most by which the steps of any period exceed a rate.
func (w *agents) overshoot(perSecond int64) (most int64) {
	var excess, last int64
	for _, c := range w.calls {
		excess, last = max(excess-(c.atMs-last)*perSecond/1000, 0)+c.cost, c.atMs
		most = max(most, excess)
	}
	return most
}
