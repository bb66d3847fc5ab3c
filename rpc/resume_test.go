package rpc

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	saveMethod        = "ResumeService/SaveCheckpoints"
	childrenMethod    = "ResumeService/EnqueueChildren"
	signalMethod      = "ResumeService/SignalJob"
	checkpointsMethod = "ResumeService/ListCheckpoints"
)

// newResumeWorld has a resumable worker, whose key covers only the user ana and the queue q.
func newResumeWorld(t *testing.T, roles ...logv1.Role) *controlWorld {
	w := newControlWorld(t)
	w.worker = withKey(w.makeKey(t, &logv1.ApiKey{Name: "resuming", Roles: roles, Users: []string{"ana"}, Queues: []string{"q"}}))
	w.session = ask[v1.RegisterResponse](t, w.world, w.worker, "WorkerService/Register", `{"name":"w2","nonce":1,"lanes":"q:9","resumable":true}`).GetSession()
	return w
}

func (w *controlWorld) ofClaim(fence uint64, more string) string {
	return fmt.Sprintf(`{"session":%d,"fence":%d,%s}`, w.session, fence, more)
}

func stepOf(name string, size int) string {
	return fmt.Sprintf(`{"type":"CHECKPOINT_TYPE_STEP","name":%q,"value":%q}`, name, base64.StdEncoding.EncodeToString(make([]byte, size)))
}

func (w *controlWorld) checkpoints(as *http.Client, id uint64, more string) *v1.ListCheckpointsResponse {
	w.t.Helper()
	return ask[v1.ListCheckpointsResponse](w.t, w.world, as, checkpointsMethod, jobRequest(id, more))
}

func TestCheckpointsArePagedAndPrivate(t *testing.T) {
	w := newResumeWorld(t, logv1.Role_ROLE_WORKER)
	id := w.enqueue(w.ana, "")
	fence := w.claim(id)
	names := []string{"a", "a:b", "b", "c", "d", "é"}
	for _, name := range names {
		w.must(t, w.worker, saveMethod, w.ofClaim(fence, `"checkpoints":[`+stepOf(name, fsm.MaxCheckpointValueBytes)+`]`))
	}
	w.refuses(t, w.worker, saveMethod, w.ofClaim(fence, `"checkpoints":[`+stepOf("x", fsm.MaxCheckpointValueBytes+1)+`]`), "TOO_LARGE", "store for large values")
	w.refuses(t, w.worker, saveMethod, w.ofClaim(fence, `"checkpoints":[`+stepOf("x", 262_144)+","+stepOf("y", 262_144)+`]`), "CHECKPOINT_LIMIT", "keeps its other checkpoints")
	w.must(t, w.ana, signalMethod, jobRequest(id, `,"name":"a","json":"true"`))

	var listed []string
	pages := 0
	for after, more := "", true; more; more, pages = after != "", pages+1 {
		page := w.checkpoints(w.worker, id, fmt.Sprintf(`,"fence":%d,"values":true,"after":%q`, fence, after))
		for _, c := range page.GetCheckpoints() {
			listed = append(listed, c.GetName())
		}
		after = page.GetNextAfter()
	}
	if !slices.Equal(listed, append(names, "a")) || pages != 2 {
		t.Errorf("%d pages list %v", pages, listed)
	}
	if one := w.checkpoints(w.ana, id, `,"type":"CHECKPOINT_TYPE_SIGNAL","name":"a","values":true`).GetCheckpoints(); len(one) != 1 || string(one[0].GetValue()) != "true" || one[0].GetBy() != "ana" {
		t.Errorf("the signal: %v", one)
	}
	if steps := w.checkpoints(w.ana, id, `,"type":"CHECKPOINT_TYPE_STEP"`).GetCheckpoints(); len(steps) != 6 || steps[0].GetValue() != nil || steps[0].GetSizeBytes() != 262_144 {
		t.Errorf("the steps without values: %.300v", steps)
	}
	for _, stranger := range []*http.Client{w.ben, w.shop} {
		w.refuses(t, stranger, checkpointsMethod, jobRequest(id, ""), "NOT_YOURS")
		w.refuses(t, stranger, checkpointsMethod, jobRequest(id, fmt.Sprintf(`,"fence":%d`, fence)), "NOT_YOURS")
		w.refuses(t, stranger, signalMethod, jobRequest(id, `,"name":"b"`), "NOT_YOURS")
	}
	w.refuses(t, w.worker, childrenMethod, w.ofClaim(fence, `"children":[{"name":"n","job":{"kind":"k","queue":"q"}}]`), "OUTSIDE_KEY", "client")

	w.finish(fence, `"success":{}`)
	w.refuses(t, w.worker, checkpointsMethod, jobRequest(id, fmt.Sprintf(`,"fence":%d`, fence)), "LOST_CLAIM")
	if left := w.checkpoints(w.ana, id, "").GetCheckpoints(); len(left) > 0 {
		t.Errorf("%d checkpoints outlived the success", len(left))
	}
}

func TestOthersSeeWhetherAWorkerCanResume(t *testing.T) {
	w := newResumeWorld(t, logv1.Role_ROLE_WORKER)
	workers := ask[v1.ListWorkersResponse](t, w.world, w.ben, "WorkerService/ListWorkers", `{}`).GetWorkers()
	i := slices.IndexFunc(workers, (*v1.Worker).GetResumable)
	if i < 0 || workers[i].GetSession() != w.session || !workers[i].GetRedacted() {
		t.Errorf("another user sees %v", workers)
	}
}

func TestSuspendedJobThroughTheAPI(t *testing.T) {
	w := newResumeWorld(t, logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER)
	why := func(id uint64, want string) {
		t.Helper()
		if got := ask[v1.WhyResponse](t, w.world, w.ana, "JobService/Why", jobRequest(id, "")).GetSummary(); !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
	book := w.enqueue(w.ana, `,"trace":{"traceparent":"`+goodTraceparent+`"}`)
	fence := w.claim(book)
	made := ask[v1.EnqueueChildrenResponse](t, w.world, w.worker, childrenMethod,
		w.ofClaim(fence, `"children":[{"name":"page","job":{"kind":"k","queue":"q"}},{"name":"out","job":{"kind":"k","queue":"spare"}}]`))
	if len(made.GetIds()) != 1 || made.GetError().GetReason() != "OUTSIDE_KEY" || made.GetUnfinished() != 1 {
		t.Fatal(made)
	}
	page := made.GetIds()[0]
	if j := w.job(page); j.GetUser() != "ana" || j.GetParent() != book || j.GetChildName() != "page" || j.GetTrace().GetTraceparent() != goodTraceparent {
		t.Errorf("the child: %v", j)
	}
	w.finish(fence, `"suspend":{},"cost":5`)
	why(book, fmt.Sprintf("it waits for its child. It is held up by job %d", page))
	w.finds(w.ana, fmt.Sprintf(`{"filter":{"parent":%d}}`, book), page)
	w.finds(w.ben, fmt.Sprintf(`{"filter":{"parent":%d}}`, book))

	w.finish(w.claim(page), `"success":{"result":"eA=="}`)
	fence = w.claim(book)
	results := w.prerequisites(w.worker, book, fmt.Sprintf(`,"children":true,"results":true,"child_ids":[%d,%d]`, page, book)).GetJobs()
	if len(results) != 1 || string(results[0].GetResult()) != "x" {
		t.Errorf("results: %v", results)
	}
	w.finish(fence, `"suspend":{"signal":"it's ok","timeout_ms":3600000}`)
	why(book, fmt.Sprintf(`such as fairlane job signal %d 'it'\''s ok' true.`, book))
	w.refuses(t, w.ana, updateJobMethod, jobRequest(book, runNow), "WRONG_STATE", "is suspended")
	if seen := ask[v1.GetResponse](t, w.world, w.ben, "JobService/Get", jobRequest(book, "")).GetJob(); seen.GetSuspension() != nil || seen.TotalCost != nil {
		t.Errorf("another user sees %v", seen)
	}
	w.must(t, w.ana, signalMethod, jobRequest(book, `,"name":"it's ok"`))
	w.finish(w.claim(book), `"success":{},"cost":2`)

	exported := ask[v1.ExportJobsResponse](t, w.world, w.ana, "ExportService/ExportJobs", fmt.Sprintf(`{"filter":{"ids":[%d]}}`, book)).GetJobs()[0]
	attempts := ask[v1.ListAttemptsResponse](t, w.world, w.ana, "JobControlService/ListAttempts", jobRequest(book, "")).GetAttempts()
	if exported.GetTotalCost() != 7 || fmt.Sprint(exported.GetAttemptCosts()) != "map[1:5 3:2]" || attempts[0].GetCost() != 5 || attempts[1].Cost != nil {
		t.Errorf("costs: %v and %v", exported, attempts)
	}
}

func TestBusyReportEndsASuspension(t *testing.T) {
	w := newResumeWorld(t, logv1.Role_ROLE_WORKER)
	id := w.enqueue(w.ana, "")
	fence := w.claim(id)
	save := func(fields string) *v1.SaveCheckpointsResponse {
		return ask[v1.SaveCheckpointsResponse](t, w.world, w.worker, saveMethod, w.ofClaim(fence, fields))
	}
	const wait = `"waits":[{"name":"signal:go","timeoutMs":60000}]`
	w.must(t, w.worker, "WorkerService/Finish", w.ofClaim(fence, fmt.Sprintf(`"suspend":{"waits":[%d]}`, save(wait).GetWaits()[0].GetNumber())))
	w.refuses(t, w.worker, saveMethod, w.ofClaim(fence, `"busyMs":1,`+wait), "INVALID_ARGUMENT", "without checkpoints and waits")
	if warning := save(`"busyMs":60001`).GetWarning(); !strings.Contains(warning, "more than a minute") {
		t.Errorf("a report that came too late got the warning %q", warning)
	}
	save(`"busyMs":50`)
	fence = w.claim(id)
	if hold := save(wait).GetWaits()[0].GetHoldMs(); hold != 1500 {
		t.Errorf("the wait has a hold of %d ms", hold)
	}
}
