package fsm_test

import (
	"cmp"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestResentLargeEnqueue: a resend gets its job and any other request is refused, also across an upgrade.
func TestResentLargeEnqueue(t *testing.T) {
	for key, want := range map[string]logv1.Reason{"": logv1.Reason_REASON_NUMBER_REUSED, "order": logv1.Reason_REASON_KEY_REUSED} {
		acrossUpgrades(t, func(t *testing.T, before, after applyOne) {
			session := before(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{}}}).GetSession().GetSession()
			enqueue := func(apply applyOne, edit func(*logv1.NewJob)) *logv1.EnqueueOutcome {
				job := &logv1.NewJob{Kind: "k", Payload: make([]byte, 100*kib), IdempotencyKey: key}
				edit(job)
				c := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
				if key == "" {
					c.Repeat = &logv1.Repeat{Session: session, Number: 1, Lowest: 1}
				}
				result := apply(c)
				return cmp.Or(cmp.Or(result.GetEnqueue().GetOutcomes()...), &logv1.EnqueueOutcome{Refusal: result.GetRefusal()})
			}
			for _, apply := range []applyOne{before, after} {
				if outcome := enqueue(apply, func(*logv1.NewJob) {}); outcome.GetJob() != 1 {
					t.Fatalf("key %q: %v", key, outcome)
				}
			}
			for name, edit := range map[string]func(*logv1.NewJob){
				"one bit":      func(n *logv1.NewJob) { n.Payload[50*kib] = 1 },
				"the length":   func(n *logv1.NewJob) { n.Payload = n.Payload[1:] },
				"another kind": func(n *logv1.NewJob) { n.Kind = "l" },
			} {
				if reason := enqueue(after, edit).GetRefusal().GetReason(); reason != want {
					t.Errorf("%s: got %v, want %v", name, reason, want)
				}
			}
		})
	}
}

// TestResentLargeFinish is the same for a result, under the request's own number and under a new one.
func TestResentLargeFinish(t *testing.T) {
	acrossUpgrades(t, func(t *testing.T, before, after applyOne) {
		worker := &logv1.Register{Name: "w", Lanes: []*logv1.Lane{{Chain: []string{"default"}, Slots: 1}}}
		session := before(&logv1.Command{Op: &logv1.Command_Register{Register: worker}}).GetSession().GetSession()
		before(enqueueCommand("k"))
		fence := before(claimBy(session)).GetClaim().GetFence()
		finish := func(number uint64, middle byte) *logv1.Command {
			f := succeeds(100 * kib)
			f.Session, f.Fence, f.GetSuccess().Result[50*kib] = session, fence, middle
			return &logv1.Command{Repeat: &logv1.Repeat{Session: session, Number: number, Lowest: 1}, Op: &logv1.Command_Finish{Finish: f}}
		}
		for i, result := range []*logv1.Result{before(finish(1, 0)), after(finish(1, 0)), after(finish(2, 0))} {
			if !proto.Equal(result.GetFinish(), &logv1.FinishResult{State: logv1.State_STATE_SUCCEEDED}) {
				t.Errorf("request %d: %v", i, result)
			}
		}
		if result := after(finish(1, 1)); result.GetRefusal().GetReason() != logv1.Reason_REASON_NUMBER_REUSED {
			t.Errorf("another result under the same number: %v", result)
		}
		if result := after(finish(3, 1)); result.GetFinish().GetRefusal().GetReason() != logv1.Reason_REASON_LOST_CLAIM {
			t.Errorf("another result under a new number: %v", result)
		}
	})
}

type applyOne func(*logv1.Command) *logv1.Result

// acrossUpgrades runs a test for each pair of formats. The machine restarts before each command.
func acrossUpgrades(t *testing.T, test func(t *testing.T, before, after applyOne)) {
	for from := uint32(8); from <= fsm.Rules; from++ {
		for to := from; to <= fsm.Rules; to++ {
			t.Run(fmt.Sprint(from, "_to_", to), func(t *testing.T) {
				cluster := &teams{t: t, still: still{m: fsm.New()}}
				in := func(format uint32) applyOne {
					return func(c *logv1.Command) *logv1.Result {
						cluster.reboot()
						batch := &logv1.Batch{Rules: format, NowMs: 1, Leadership: 1, Commands: []*logv1.Command{c}}
						return cluster.m.Apply(cluster.m.AppliedIndex()+1, batch).Results[0]
					}
				}
				test(t, in(from), in(to))
			})
		}
	}
}
