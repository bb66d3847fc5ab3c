package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestReadLogNames: the log names workers and jobs, also after their sessions and claims have ended.
func TestReadLogNames(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	post := func(method, body string, args ...any) {
		t.Helper()
		status, response := node.fetch(t, http.MethodPost, "/fairlane.v1."+method, strings.NewReader(fmt.Sprintf(body, args...)), asJSON)
		if status != http.StatusOK {
			t.Fatal(method, string(response))
		}
	}
	post("JobService/EnqueueMany", `{"jobs":[{"kind":"k","queue":"other"},{"kind":"k"},{"kind":"k"}]}`)
	worker, err := node.workers().Register(ctx, &v1.RegisterRequest{Name: "mailer", Nonce: 7, Lanes: "default:1"})
	if err != nil {
		t.Fatal(err)
	}
	session := worker.GetSession()
	claimed, err := node.workers().Claim(ctx, &v1.ClaimRequest{Session: session, Number: 1, Lowest: 1})
	if err != nil {
		t.Fatal(err)
	}
	fence := claimed.GetClaim().GetFence()
	post("WorkerService/Heartbeat", `{"session":%d,"fences":["%d","999"]}`, session, fence)
	post("WorkerService/Finish", `{"session":%d,"fence":"%d","number":2,"lowest":2,"success":{},"next":{}}`, session, fence)
	post("WorkerService/Deregister", `{"session":%d}`, session)

	log, err := node.cluster().ReadLog(ctx, &v1.ReadLogRequest{From: 1, Limit: 1000})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"worker mailer claims job 2 for lane 0",
		"heartbeat of worker mailer for job 2, claim 999",
		"worker mailer finishes job 2: success, result=0B, and claims job 3 for lane 0",
		"deregister worker mailer",
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("no %q in %s", want, log)
		}
	}
}
