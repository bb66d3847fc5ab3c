package rpc

import (
	"fmt"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func TestARateLimitedJobAlertsItsOwner(t *testing.T) {
	m := startMonitored(t)
	ana, ben := m.viewer(&logv1.ApiKey{Name: "ana", Users: []string{"ana"}}), m.viewer(&logv1.ApiKey{Name: "ben", Users: []string{"ben"}})
	m.do("LimitService/SetLimit", `{"name":"llm"}`)
	for range 2 {
		m.do("JobService/Enqueue", `{"job":{"kind":"k","queue":"work","user":"ana","options":{"limited_by":["llm"]}}}`)
	}
	workers, session := fairlanev1connect.NewWorkerServiceClient(m.admin, m.url), m.register(&v1.RegisterRequest{Lanes: "work:1"})
	const refusal = `"snooze":{"limit":"llm"}`
	for _, outcome := range []string{refusal, refusal, `"success":{}`, refusal} {
		m.expect(ana, alertsMethod, `{}`, "!job_rate_limited")
		m.do("LimitService/ResumeLimit", `{"name":"llm"}`)
		got, err := workers.Claim(t.Context(), &v1.ClaimRequest{Session: session})
		if err != nil {
			t.Fatal(err)
		}
		m.do("WorkerService/Finish", fmt.Sprintf(`{"session":"%d","fence":"%d",%s}`, session, got.GetClaim().GetFence(), outcome))
	}
	m.expect(ana, alertsMethod, `{}`, "job_rate_limited", "Job 1 in queue work was rate limited 3 times in a row")
	m.expect(ben, alertsMethod, `{}`, "!job_rate_limited")
	m.do("JobService/Cancel", `{"id":"1"}`)
	m.expect(ana, alertsMethod, `{}`, "!job_rate_limited")
}
