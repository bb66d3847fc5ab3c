package rpc

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// team creates a client key with the prefix name_.
func (w *world) team(t *testing.T, name string, allowPause bool) *http.Client {
	t.Helper()
	return withKey(w.makeKey(t, &logv1.ApiKey{
		Name: name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, AllUsers: true, Prefix: name + "_", AllowPause: allowPause,
	}))
}

func TestTeamSeesTheSharedWorkersThatServeIt(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	wiki := w.team(t, "wiki", false)
	for name, c := range map[string]struct {
		key   *logv1.ApiKey
		lanes string
	}{
		"pool":       {&logv1.ApiKey{AllUsers: true}, "mail_out:16 mail_out>wiki_pages:2 *:1"},
		"wiki_own":   {&logv1.ApiKey{AllUsers: true, Prefix: "wiki_"}, "*:4"},
		"mail_own":   {&logv1.ApiKey{AllUsers: true, Prefix: "mail_"}, "*:32"},
		"mail_lane":  {&logv1.ApiKey{AllUsers: true}, "mail_out:32"},
		"mail_queue": {&logv1.ApiKey{AllUsers: true, Queues: []string{"mail_out"}}, "*:32"},
		"mail_user":  {&logv1.ApiKey{Users: []string{"mail_ana"}}, "*:32"},
		"mail_users": {&logv1.ApiKey{Users: []string{"mail_ana", "mail_ben"}}, "*:32"},
	} {
		c.key.Name, c.key.Roles = name, []logv1.Role{logv1.Role_ROLE_WORKER}
		w.must(t, withKey(w.makeKey(t, c.key)), "WorkerService/Register", `{"name":"`+name+`","nonce":"1","lanes":"`+c.lanes+`"}`)
	}
	for _, c := range []struct {
		as      *http.Client
		request *v1.ListWorkersRequest
		want    string
	}{
		{wiki, &v1.ListWorkersRequest{}, "[:[*] :[wiki_pages] wiki_own:[*]] 7 slots"},
		{wiki, &v1.ListWorkersRequest{Search: "OWN"}, "[wiki_own:[*]] 4 slots"},
		{wiki, &v1.ListWorkersRequest{Search: "pool"}, "[] 0 slots"}, // its name is hidden
		{w.admin, &v1.ListWorkersRequest{Prefix: "wiki_"}, "[pool:[*] pool:[mail_out wiki_pages] wiki_own:[*]] 7 slots"},
		{w.admin, &v1.ListWorkersRequest{Search: "lane"}, "[mail_lane:[mail_out]] 32 slots"},
	} {
		c.request.Jobs = true
		got, err := fairlanev1connect.NewWorkerServiceClient(c.as, w.url).ListWorkers(ctx, c.request)
		var lanes []string
		for _, worker := range got.GetWorkers() {
			for _, lane := range worker.GetLanes() {
				lanes = append(lanes, fmt.Sprint(worker.GetName(), ":", lane.GetLane().GetChain()))
			}
		}
		slices.Sort(lanes)
		if text := fmt.Sprint(lanes, got.GetTotals().GetSlots(), " slots"); err != nil || text != c.want {
			t.Errorf("%v: %s, want %s: %v", c.request, text, c.want, err)
		}
	}
	_, err := fairlanev1connect.NewWorkerServiceClient(wiki, w.url).ListWorkers(ctx, &v1.ListWorkersRequest{Prefix: "mail_"})
	wantReason(t, err, rpcerr.OutsideKey)
}

// TestTeamCountsOnlyItsOwn: a key's prefix and an operator's filter select the same.
func TestTeamCountsOnlyItsOwn(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	wiki, mail := w.team(t, "wiki", false), w.team(t, "mail", false)
	workers := fairlanev1connect.NewWorkerServiceClient(w.admin, w.url)
	pool, err := workers.Register(ctx, &v1.RegisterRequest{Name: "pool", Nonce: 1, Lanes: "*:1"})
	if err != nil {
		t.Fatal(err)
	}
	run := func(as *http.Client, queue, outcome string) {
		w.must(t, as, "JobService/Enqueue", `{"job":{"kind":"k","queue":"`+queue+`"}}`)
		got, err := workers.Claim(ctx, &v1.ClaimRequest{Session: pool.GetSession()})
		if err != nil {
			t.Fatal(err)
		}
		w.must(t, w.admin, "WorkerService/Finish", fmt.Sprintf(`{"session":"%d","fence":"%d",%s}`, pool.GetSession(), got.GetClaim().GetFence(), outcome))
	}
	run(wiki, "wiki_pages", `"success":{}`)
	for range 3 {
		run(mail, "mail_out", `"failure":{"error":"refused","discard":true}`)
	}
	failures := func(as *http.Client, prefix string) string {
		got, err := fairlanev1connect.NewJobServiceClient(as, w.url).ListFailures(ctx, &v1.ListFailuresRequest{QueuePrefix: prefix})
		var ended, failed int64
		for _, hour := range got.GetHours() {
			ended, failed = ended+hour.GetEnded(), failed+hour.GetFailed()
		}
		if err != nil || ended != got.GetEnded() || failed != got.GetFailed() {
			t.Fatal(got, err)
		}
		return fmt.Sprint(failed, " of ", ended)
	}
	waitUntil(t, ctx, "all jobs are counted", func() bool {
		w.must(t, w.admin, "QueueService/SetQueue", `{"name":"q"}`) // advances the cluster's clock
		return failures(w.admin, "") == "3 of 4"
	})
	byQueue := withKey(w.makeKey(t, &logv1.ApiKey{Name: "pages", Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, AllUsers: true, Queues: []string{"wiki_pages"}}))
	got := []string{failures(wiki, ""), failures(w.admin, "wiki_"), failures(byQueue, ""), failures(mail, ""), failures(wiki, "mail_")}
	if want := []string{"0 of 1", "0 of 1", "0 of 1", "3 of 3", "0 of 0"}; !slices.Equal(got, want) {
		t.Errorf("failures: %q, want %q", got, want)
	}

	want := &v1.QueueCounts{Succeeded: 1}
	status, err := fairlanev1connect.NewClusterServiceClient(wiki, w.url).Status(ctx, &v1.StatusRequest{})
	if err != nil || !proto.Equal(status.GetTotals().GetJobs(), want) {
		t.Errorf("totals: %v %v", status.GetTotals(), err)
	}
	for _, r := range []*v1.ListQueuesRequest{{Prefix: "wiki_"}, {Search: "PAGE"}} {
		queues, err := fairlanev1connect.NewQueueServiceClient(w.admin, w.url).ListQueues(ctx, r)
		if err != nil || queues.GetTotal() != 1 || !proto.Equal(queues.GetCounts(), want) {
			t.Errorf("%v: %v %v", r, queues, err)
		}
	}
	for _, c := range [][2]string{{"JobService/List", "queue_prefix"}, {"ClusterService/ListAlerts", "prefix"}} {
		for prefix, has := range map[string]bool{"mail_": true, "wiki_": false} {
			if _, response := w.send(t, w.admin, c[0], `{"`+c[1]+`":"`+prefix+`"}`); bytes.Contains(response, []byte("mail_out")) != has {
				t.Errorf("%s with the prefix %s: %q", c[0], prefix, response)
			}
		}
	}

	w.must(t, wiki, "JobService/Enqueue", `{"job":{"kind":"k","queue":"wiki_pages"}}`)
	me, err := fairlanev1connect.NewKeyServiceClient(wiki, w.url).WhoAmI(ctx, &v1.WhoAmIRequest{})
	if used := me.GetKey().GetUsage(); err != nil || used.GetMaxJobs() != 1 || used.GetMaxQueues() != 1 || used.GetMaxBytes() == 0 {
		t.Errorf("usage: %v %v", used, err)
	}
}

func TestTeamPausesItsOwnQueue(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	wiki, mail := w.team(t, "wiki", true), w.team(t, "mail", false)
	w.must(t, wiki, "JobService/Enqueue", `{"job":{"kind":"k","queue":"wiki_pages"}}`)
	w.must(t, mail, "JobService/Enqueue", `{"job":{"kind":"k","queue":"mail_out"}}`)
	grant := &logv1.PutKey{Key: &logv1.ApiKey{Prefix: "wiki_", AllowPause: true}}
	if needs := fsm.Needs(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: grant}}); needs != 9 {
		t.Errorf("allow_pause needs format version %d", needs)
	}
	const pages = `{"name":"wiki_pages"}`
	refused := func(as *http.Client, method, request, text string) {
		t.Helper()
		if status, response := w.send(t, as, method, request); status == http.StatusOK || !bytes.Contains(response, []byte(text)) {
			t.Errorf("%s %s: %q, want %q", method, request, response, text)
		}
	}
	refused(mail, "QueueService/PauseQueue", `{"name":"mail_out"}`, "fairlane key set mail --allow-pause")
	refused(wiki, "QueueService/PauseQueue", `{"name":"mail_out"}`, "OUTSIDE_KEY")
	refused(wiki, "QueueService/SetQueue", `{"name":"wiki_pages","settings":{"max_jobs":"5"}}`, "NOT_PERMITTED")
	refused(w.admin, "KeyService/PutKey", `{"key":{"name":"k","roles":["ROLE_CLIENT"],"allow_pause":true}}`, "without a prefix")

	w.must(t, wiki, "QueueService/PauseQueue", pages)
	got, err := fairlanev1connect.NewQueueServiceClient(wiki, w.url).GetQueue(ctx, &v1.GetQueueRequest{Name: "wiki_pages"})
	if err != nil || !got.GetQueue().GetPaused() || !got.GetQueue().GetPausedByTeam() {
		t.Errorf("%v %v", got, err)
	}
	w.must(t, w.admin, "QueueService/PauseQueue", pages)
	refused(wiki, "QueueService/ResumeQueue", pages, "Ask an operator to run fairlane queue resume wiki_pages")
	w.must(t, w.admin, "QueueService/ResumeQueue", pages)

	// However often it pauses, the team takes only 100 records of the audit trail.
	for range 55 {
		w.must(t, wiki, "QueueService/PauseQueue", pages)
		w.must(t, wiki, "QueueService/ResumeQueue", pages)
	}
	audit, err := fairlanev1connect.NewKeyServiceClient(w.admin, w.url).ListAudit(ctx, &v1.ListAuditRequest{Limit: 1000})
	own := slices.DeleteFunc(audit.GetEntries(), func(e *v1.AuditEntry) bool { return e.GetBy() != "wiki" })
	if err != nil || len(own) != 100 || own[0].GetAction() != "resume_queue" {
		t.Errorf("%d records of the team: %v", len(own), err)
	}
}
