package fsm

import (
	"cmp"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A session's answers are stored until it acknowledges them, and that of a claim includes the job's
// payload. So one job that is claimed and released mostOpen times could fill the state. Since format
// version 9, an API key whose answers take more than its share keeps only the jobs of live claims,
// and has to acknowledge other large answers before it gets more.

// limitAnswers runs before a numbered command that has no stored answer.
func (m *machine) limitAnswers(c *logv1.Command) *logv1.Refusal {
	if m.batch.key == nil || m.rules < formatBounds {
		return nil
	}
	r := c.GetRepeat()
	live := m.live[r.GetSession()]
	if held := live.holding; held == nil || held[heldAnswerBytes] <= m.settings.GetMaxStateBytes()/keyAnswersShare {
		return nil
	}
	left := m.shedEndedClaims(live)
	// Workers are never refused, because a claim that waits for a job keeps them from acknowledging.
	if left <= maxSessionAnswerBytes || isEarly(c) || c.GetClaim() != nil || r.GetNumber() <= r.GetLowest() {
		return nil
	}
	return refuse(logv1.Reason_REASON_TOO_MANY_OPEN, "number", number(r.GetNumber()), "lowest", number(r.GetLowest()))
}

// shedEndedClaims removes the jobs of ended claims from a session's answers, and returns the size of
// those that remain. No worker can use such a job, and a resent request still claims nothing.
func (m *machine) shedEndedClaims(live *sessionLive) (left int64) {
	answers := m.ownPulse(live).answers
	for i, a := range answers {
		claim := cmp.Or(a.result.GetFinish().GetNext(), a.result.GetClaim())
		if claim.GetJob() == nil || has(m.claims, claim.GetFence()) {
			left += a.bytes
			continue
		}
		res := &logv1.Result{Index: a.result.GetIndex(), Place: a.result.GetPlace()}
		if f := a.result.GetFinish(); f != nil {
			res.Value = &logv1.Result_Finish{Finish: &logv1.FinishResult{Refusal: f.GetRefusal(), State: f.GetState(), Cancelled: f.GetCancelled(),
				Next: &logv1.ClaimResult{Empty: logv1.Empty_EMPTY_NOTHING}}}
		} else {
			res.Refusal = refuse(logv1.Reason_REASON_TOO_OLD, "number", number(a.number))
		}
		small := &reply{result: res, hash: a.hash, bytes: answerBytes(res)}
		answers[i].reply = small
		m.countAnswer(live, small.bytes-a.bytes)
	}
	return left
}
