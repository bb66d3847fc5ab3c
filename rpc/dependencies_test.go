package rpc

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	sealMethod          = "DependencyService/SealBatch"
	prerequisitesMethod = "DependencyService/ListPrerequisites"
	openBatch           = `,"options":{"open":true,"when":"WHEN_ENDED"}`
)

func memberOf(batch uint64) string { return fmt.Sprintf(`,"options":{"batch":%d}`, batch) }

func (w *controlWorld) prerequisites(as *http.Client, id uint64, more string) *v1.ListPrerequisitesResponse {
	w.t.Helper()
	return ask[v1.ListPrerequisitesResponse](w.t, w.world, as, prerequisitesMethod, jobRequest(id, more))
}

// refusal returns the error of an enqueue, which must be refused.
func (w *controlWorld) refusal(as *http.Client, more string) *v1.ErrorBody {
	w.t.Helper()
	body := `{"jobs":[{"kind":"k","queue":"q"` + more + `}]}`
	outcome := ask[v1.EnqueueManyResponse](w.t, w.world, as, "JobService/EnqueueMany", body).GetResults()[0]
	if outcome.GetError() == nil {
		w.t.Fatalf("%s was enqueued", more)
	}
	return outcome.GetError()
}

func TestCompletionJobPagesThroughResults(t *testing.T) {
	w := newControlWorld(t)
	batch := w.enqueue(w.ana, openBatch)
	var members []uint64
	for _, size := range []int{1 << 20, 600_000, 600_000, 3} {
		members = append(members, w.enqueue(w.ana, memberOf(batch)))
		w.finish(w.claim(members[len(members)-1]), `"success":{"result":"`+base64.StdEncoding.EncodeToString(make([]byte, size))+`"}`)
	}
	members = append(members, w.fail(w.enqueue(w.ana, memberOf(batch)), "no ink", noMoreRuns))
	w.claim(0)
	for _, stranger := range []*http.Client{w.ben, w.shop} {
		w.refuses(t, stranger, sealMethod, jobRequest(batch, ""), "NOT_YOURS")
		w.refuses(t, stranger, prerequisitesMethod, jobRequest(batch, ""), "NOT_YOURS")
		w.finds(stranger, fmt.Sprintf(`{"filter":{"batch":%d}}`, batch))
	}
	w.refuses(t, w.worker, prerequisitesMethod, jobRequest(batch, ""), "NOT_YOURS")
	w.refuses(t, w.ana, deleteJobMethod, jobRequest(members[0], ""), "WRONG_STATE")
	w.must(t, w.ana, sealMethod, jobRequest(batch, ""))

	fence := w.claim(batch)
	var listed []uint64
	pages, bytes := 0, 0
	for after, more := uint64(0), true; more; more, pages = after != 0, pages+1 {
		page := w.prerequisites(w.worker, batch, fmt.Sprintf(`,"results":true,"after_id":%d`, after))
		for _, job := range page.GetJobs() {
			listed, bytes = append(listed, job.GetId()), bytes+len(job.GetResult())
		}
		after = page.GetNextAfterId()
	}
	if !slices.Equal(listed, members) || pages != 3 || bytes != 1<<20+1_200_003 {
		t.Errorf("%d pages list %v with %d bytes, want %v", pages, listed, bytes, members)
	}
	if page := w.prerequisites(w.ana, batch, `,"limit":2`); len(page.GetJobs()) != 2 || page.GetJobs()[0].GetResult() != nil || page.GetNextAfterId() != members[1] {
		t.Errorf("a page of two without results: %.300v", page)
	}
	if p := w.job(batch).GetPrerequisites(); p.GetTotal() != 5 || p.GetSucceeded() != 4 || p.GetFailed() != 1 || p.GetBlocked() || !p.GetIsBatch() {
		t.Errorf("counts: %v", p)
	}
	if refusal := w.refusal(w.ana, memberOf(batch)); refusal.GetReason() != "BATCH_CLOSED" || !strings.Contains(refusal.GetMessage(), "because it is complete.") {
		t.Error(refusal)
	}

	w.finish(fence, `"success":{}`)
	w.refuses(t, w.worker, prerequisitesMethod, jobRequest(batch, ""), "NOT_YOURS")
	w.must(t, w.ana, deleteJobMethod, jobRequest(members[0], ""))
	if page := w.prerequisites(w.ana, batch, ""); len(page.GetJobs()) != 4 || page.GetMissing() != 1 {
		t.Errorf("after a delete: %v", page)
	}
}

func TestReferencesRevealNoJob(t *testing.T) {
	w := newControlWorld(t)
	narrow := w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "narrow", Users: []string{"ana"}, Queues: []string{"q"}})
	ofBen := w.enqueue(w.ben, openBatch)
	elsewhere := ask[v1.EnqueueResponse](t, w.world, w.ana, "JobService/Enqueue", `{"job":{"kind":"k","queue":"other"`+openBatch+`}}`).GetId()
	for _, option := range []string{`"after":[%d]`, `"batch":%d`} {
		var texts []string
		for _, id := range []uint64{ofBen, elsewhere, 999} {
			refusal := w.refusal(narrow, `,"options":{`+fmt.Sprintf(option, id)+`}`)
			texts = append(texts, refusal.GetReason()+": "+strings.Replace(refusal.GetMessage(), number(id), "N", 1))
		}
		if len(slices.Compact(texts)) != 1 || !strings.HasPrefix(texts[0], "UNKNOWN_JOB: job N, which the option ") {
			t.Errorf("%q", texts)
		}
	}
	w.finds(w.admin, `{}`, elsewhere, ofBen)

	// A member that another key added is not shown to a key that covers only the batch.
	batch := w.enqueue(narrow, openBatch)
	w.must(t, w.ana, "JobService/Enqueue", `{"job":{"kind":"secret","queue":"other"`+memberOf(batch)+`}}`)
	if job := w.prerequisites(narrow, batch, `,"results":true`).GetJobs()[0]; !job.GetRedacted() || job.GetKind() != "" {
		t.Errorf("the member is shown as %v", job)
	}
}

func TestPrerequisitesOfOneRequestAreBounded(t *testing.T) {
	w := newControlWorld(t)
	job := func(ids int) string {
		return `{"kind":"k","options":{"after":[1` + strings.Repeat(",1", ids-1) + `]}}`
	}
	w.enqueue(w.ana, "")
	w.refuses(t, w.ana, "JobService/Enqueue", `{"job":`+job(101)+`}`, "INVALID_ARGUMENT", "specify at most 100, or use a batch")
	most := `{"jobs":[` + job(100) + strings.Repeat(","+job(100), 49)
	w.refuses(t, w.ana, "JobService/EnqueueMany", most+","+job(1)+"]}", "TOO_LARGE", "5001 job IDs, and the limit for one request is 5000")
	w.must(t, w.ana, "JobService/EnqueueMany", most+"]}")
}

func TestWhyExplainsDependencies(t *testing.T) {
	w := newControlWorld(t)
	explains := func(id uint64, want string) *v1.WhyResponse {
		t.Helper()
		why := ask[v1.WhyResponse](t, w.world, w.ana, "JobService/Why", jobRequest(id, ""))
		if text := why.String(); !strings.Contains(why.GetSummary(), want) || strings.Contains(text, "not recognize") || strings.Contains(text, "1970-") {
			t.Errorf("job %d: want %q in %v", id, want, why)
		}
		return why
	}
	first, second := w.enqueue(w.ana, ""), w.enqueue(w.ana, "")
	batch := w.enqueue(w.ana, `,"options":{"open":true,"after":[2,1,2]}`)
	member := w.enqueue(w.ana, memberOf(batch))
	why := explains(batch, "Job 3 is scheduled: it waits for jobs 1, 2 and for 1 of its 1 member and to be sealed, or it expires at ")
	if c := why.GetConstraints()[0]; c.GetKind() != v1.ConstraintKind_CONSTRAINT_KIND_DEPENDENCY || !slices.Equal(c.GetJobs(), []uint64{first, second}) ||
		c.GetValue() != 3 || why.GetStart()[0].GetKind() != v1.ChangeKind_CHANGE_KIND_SEAL_BATCH {
		t.Errorf("%v", why)
	}
	if reason := w.finds(w.ana, `{"filter":{"ids":[3]},"reasons":true}`, batch).GetJobs()[0].GetWaitReason(); reason != "waiting for 3 of 3 jobs" {
		t.Errorf("the list says %q", reason)
	}
	w.must(t, w.ana, sealMethod, jobRequest(batch, ""))
	w.fail(first, "broken", noMoreRuns)
	explains(batch, "because its prerequisite job 1 did not succeed.")
	w.must(t, w.ana, "JobService/Cancel", jobRequest(batch, ""))
	explains(member, "together with batch 3.")

	delayed := w.enqueue(w.ana, inAnHour+`,"options":{"after":[2]}`)
	w.must(t, w.ana, updateJobMethod, jobRequest(delayed, runNow))
	if step := explains(delayed, "it waits for job 2.").GetSteps()[1].GetText(); step != "delay ended by ana; the job still waits for its prerequisites" {
		t.Errorf("run-now is explained as %q", step)
	}

	const debounced = `,"options":{"unique":"doc","debounce_ms":3600000}`
	w.enqueue(w.ana, debounced)
	explains(w.enqueue(w.ana, debounced), "or longer if a duplicate arrives")
}
