package rpc

import (
	"net/http"
	"slices"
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

func TestWaitingStepsRaiseAlerts(t *testing.T) {
	w := newResumeWorld(t, logv1.Role_ROLE_WORKER)
	operator := withKey(w.makeKey(t, &logv1.ApiKey{Name: "pauser", Roles: []logv1.Role{logv1.Role_ROLE_OPERATOR}}))
	stranger := withKey(w.makeKey(t, &logv1.ApiKey{Name: "stranger", Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, Users: []string{"ben"}}))
	expect := func(as *http.Client, want ...string) {
		t.Helper()
		var got []string
		for _, a := range ask[v1.ListAlertsResponse](t, w.world, as, alertsMethod, `{}`).GetAlerts() {
			if strings.HasPrefix(a.GetKind(), "limit_") {
				got = append(got, a.GetKind())
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the alerts are %v, want %v", got, want)
		}
	}
	w.must(t, operator, "LimitService/SetLimit", `{"name":"llm","settings":{"steps":true,"numbers":{"costRate":{"amount":600,"periodMs":60000}}}}`)
	start := func() uint64 { return w.claim(w.enqueue(w.ana, `,"options":{"limitedBy":["llm"]}`)) }
	fences := []uint64{start(), start()}

	w.must(t, operator, "LimitService/PauseLimit", `{"name":"llm"}`)
	expect(operator)
	for _, fence := range fences {
		w.must(t, w.worker, "StepLimitService/AwaitSteps", w.ofClaim(fence, `"steps":{"paid":1,"waiting":1},"cost":1000000,"waitMs":1`))
	}
	expect(operator, "limit_paused")
	expect(stranger)
	w.must(t, operator, "LimitService/ResumeLimit", `{"name":"llm"}`)
	expect(operator, "limit_debt")
	w.must(t, operator, "LimitService/ResumeLimit", `{"name":"llm","forgiveDebt":true}`)
	expect(operator)
}
