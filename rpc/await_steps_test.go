package rpc

import (
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestAwaitStepsEndsWithThePause(t *testing.T) {
	const method = "StepLimitService/AwaitSteps"
	w := newResumeWorld(t, logv1.Role_ROLE_WORKER)
	operator := withKey(w.makeKey(t, &logv1.ApiKey{Name: "pauser", Roles: []logv1.Role{logv1.Role_ROLE_OPERATOR}}))
	w.must(t, operator, "LimitService/SetLimit", `{"name":"llm","settings":{"steps":true}}`)
	id := w.enqueue(w.ana, `,"options":{"limitedBy":["llm"]}`)
	fence := w.claim(id)
	await := func(waitMs string) *v1.AwaitStepsResponse {
		return ask[v1.AwaitStepsResponse](t, w.world, w.worker, method, w.ofClaim(fence, `"steps":{"waiting":1},"waitMs":`+waitMs))
	}

	w.must(t, operator, "LimitService/PauseLimit", `{"name":"llm"}`)
	if grant := await("1").GetGrant(); grant.GetSteps() != 0 || grant.GetLimit() != "llm" {
		t.Errorf("during the pause: %v", grant)
	}
	why := ask[v1.WhyResponse](t, w.world, w.ana, "JobService/Why", jobRequest(id, ""))
	if !strings.HasSuffix(why.GetSummary(), "Its next step waits: limit llm is paused until it is resumed.") {
		t.Error(why.GetSummary())
	}
	w.must(t, operator, "LimitService/PauseLimit", `{"name":"llm","forMs":200}`)
	if grant := await("60000").GetGrant(); grant.GetSteps() != 1 {
		t.Errorf("after the pause: %v", grant)
	}
	w.must(t, operator, "LimitService/PauseLimit", `{"name":"llm"}`)
	w.must(t, w.ana, "JobService/Cancel", jobRequest(id, ""))
	if !await("60000").GetCancelled() {
		t.Error("the wait does not report the cancellation")
	}
	w.refuses(t, w.worker, method, w.ofClaim(fence+1, `"steps":{}`), "LOST_CLAIM", "")
}
