package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const retryMethod, retryManyMethod = "JobService/Retry", "JobService/RetryMany"

// failedChain enqueues a chain of these kinds for Ana, and lets its first job fail.
func (w *controlWorld) failedChain(kinds ...string) (ids []uint64) {
	w.t.Helper()
	jobs := []string{`{"queue":"q","kind":"` + kinds[0] + `"}`}
	for i, kind := range kinds[1:] {
		jobs = append(jobs, fmt.Sprintf(`{"queue":"q","kind":%q,"options":{"after_positions":[%d]}}`, kind, i))
	}
	body := `{"all_or_nothing":true,"jobs":[` + strings.Join(jobs, ",") + `]}`
	for _, outcome := range ask[v1.EnqueueManyResponse](w.t, w.world, w.ana, "JobService/EnqueueMany", body).GetResults() {
		ids = append(ids, outcome.GetId())
	}
	w.fail(ids[0], "down", noMoreRuns)
	w.must(w.t, w.ana, "JobService/Wait", jobRequest(ids[len(ids)-1], `,"wait_ms":30000`))
	return ids
}

func (w *controlWorld) repair(as *http.Client, id uint64, more string) *v1.RetryResponse {
	w.t.Helper()
	return ask[v1.RetryResponse](w.t, w.world, as, retryMethod, jobRequest(id, `,"repair":true`+more))
}

// runsInOrder runs the retries of these jobs, none of which may start before the previous one has finished.
func (w *controlWorld) runsInOrder(ids []uint64) {
	w.t.Helper()
	for _, id := range ids {
		fence := w.claim(w.job(id).GetRetriedAs())
		w.claim(0)
		w.finish(fence, `"success":{}`)
	}
}

func TestBulkRetryRunsAChainInOrderAcrossPages(t *testing.T) {
	w := newControlWorld(t)
	chain := w.failedChain(strings.Fields(strings.Repeat("step ", 300))...)
	var changed, before uint64
	for page := 0; page == 0 || before != 0; page++ {
		step := ask[v1.RetryManyResponse](t, w.world, w.ana, retryManyMethod, fmt.Sprintf(`{"filter":{"user":"ana"},"limit":70,"before_id":%d}`, before))
		changed, before = changed+step.GetChanged(), step.GetNextBeforeId()
		if page == 0 { // a worker does not wait for the other pages
			w.runsInOrder(chain[:5])
		}
	}
	if changed != 300 {
		t.Errorf("%d jobs were retried", changed)
	}
}

func TestRepairSaysWhatItWillDoAndWhatItDid(t *testing.T) {
	w := newControlWorld(t)
	chain := w.failedChain("a", "b", "c")
	why := ask[v1.WhyResponse](t, w.world, w.ana, "JobService/Why", jobRequest(chain[2], ""))
	if want := fmt.Sprintf("Job %d must be retried before it can run (fairlane job repair %d).", chain[0], chain[2]); !strings.HasSuffix(why.GetSummary(), want) {
		t.Error(why.GetSummary())
	}
	w.refuses(t, w.ben, retryMethod, jobRequest(chain[2], `,"dry_run":true`), "NOT_YOURS")
	if plan := ask[v1.RetryResponse](t, w.world, w.ana, retryMethod, jobRequest(chain[2], `,"dry_run":true`)); plan.GetId() != 0 || len(plan.GetWarnings()) != 1 {
		t.Errorf("the dry run of a plain retry: %v", plan)
	}
	if plan := w.repair(w.ana, chain[2], `,"dry_run":true`); plan.GetRepair().GetRetried() != 3 || len(plan.GetRepair().GetJobs()) != 3 || plan.GetId() != 0 {
		t.Error(plan)
	}
	w.claim(0)

	w.must(t, w.admin, "ClusterService/SetSettings", `{"settings":{"max_jobs_per_user":2}}`)
	refused := w.repair(w.ana, chain[0], "").GetRepair()
	if e := refused.GetRefused(); refused.GetRetried() != 2 || e.GetReason() != "QUOTA_EXCEEDED" || e.GetMetadata()["job"] != number(chain[2]) {
		t.Error(refused)
	}
	w.runsInOrder(chain[:2])
	if again := w.repair(w.ana, chain[0], ""); !again.GetDeduplicated() || again.GetRepair().GetRetried() != 1 || again.GetRepair().GetRefused() != nil {
		t.Error(again)
	}
	w.runsInOrder(chain[2:])
	if got := w.prerequisites(w.ana, chain[0], `,"dependents":true`).GetJobs(); len(got) != 1 || got[0].GetOrigin() != chain[1] {
		t.Error(got)
	}
}

func TestRepairBeyondTheCallersRightsChangesNothing(t *testing.T) {
	w := newControlWorld(t)
	chain := w.failedChain("render", "publish")
	renderer := w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "renderer", Users: []string{"ana"}, Kinds: []string{"render"}})
	for _, as := range []*http.Client{renderer, w.ben, w.shop} {
		for _, more := range []string{`,"repair":true`, `,"repair":true,"dry_run":true`} {
			w.refuses(t, as, retryMethod, jobRequest(chain[0], more), "NOT_YOURS")
		}
	}
	w.claim(0)
	plan := ask[v1.RetryManyResponse](t, w.world, renderer, retryManyMethod, `{"filter":{"user":"ana"},"repair":true,"dry_run":true}`)
	if jobs := plan.GetRepair().GetJobs(); len(jobs) != 1 || jobs[0].GetKind() != "render" || plan.GetRepair().GetRefused().GetReason() != "NOT_YOURS" {
		t.Error(plan)
	}
	bulk := ask[v1.RetryManyResponse](t, w.world, renderer, retryManyMethod, `{"filter":{"user":"ana"},"repair":true}`)
	if bulk.GetChanged() != 1 || bulk.GetRefused().GetReason() != "NOT_YOURS" {
		t.Error(bulk)
	}
	w.runsInOrder(chain[:1])
}

func TestBulkRepairSparesJobsThatWereCancelledOnPurpose(t *testing.T) {
	w := newControlWorld(t)
	chain, unwanted := w.failedChain("a", "b"), w.enqueue(w.ana, "")
	w.must(t, w.ana, "JobService/Cancel", jobRequest(unwanted, ""))
	for _, more := range []string{`,"dry_run":true`, ""} {
		if step := ask[v1.RetryManyResponse](t, w.world, w.ana, retryManyMethod, `{"filter":{"user":"ana"},"repair":true`+more+`}`); step.GetRepair().GetRetried() != 2 {
			t.Error(step)
		}
	}
	w.runsInOrder(chain)
	for range 2 {
		w.must(t, w.ana, retryManyMethod, fmt.Sprintf(`{"filter":{"ids":[%d]},"repair":true}`, unwanted))
	}
	w.runsInOrder([]uint64{unwanted})
}

func TestResultsArePagedByOrigin(t *testing.T) {
	w := newControlWorld(t)
	batch := w.enqueue(w.ana, openBatch)
	first := w.fail(w.enqueue(w.ana, memberOf(batch)), "down", noMoreRuns)
	second, retry := w.enqueue(w.ana, memberOf(batch)), w.repair(w.ana, first, "").GetId()
	page := w.prerequisites(w.ana, batch, `,"limit":1`)
	if page.GetJobs()[0].GetId() != retry {
		t.Error(page)
	}
	for _, after := range []uint64{page.GetNextAfterId(), retry} {
		if rest := w.prerequisites(w.ana, batch, fmt.Sprintf(`,"after_id":%d`, after)).GetJobs(); len(rest) != 1 || rest[0].GetId() != second {
			t.Error(after, rest)
		}
	}
}

func TestPositionsNameEarlierJobsOfAnAtomicRequest(t *testing.T) {
	w := newControlWorld(t)
	for _, body := range []string{
		`{"jobs":[{"kind":"a"},{"kind":"b","options":{"after_positions":[0]}}]}`,
		`{"all_or_nothing":true,"jobs":[{"kind":"a"},{"kind":"b","options":{"after_positions":[1]}}]}`,
	} {
		w.refuses(t, w.ana, "JobService/EnqueueMany", body, "INVALID_ARGUMENT")
	}
	w.refuses(t, w.ana, "JobService/Enqueue", `{"job":{"kind":"b","options":{"after_positions":[0]}}}`, "INVALID_ARGUMENT")
	w.refuses(t, w.ana, "JobService/Enqueue", `{"job":{"kind":"b","options":{"callback":true}}}`, "INVALID_ARGUMENT")
	w.finds(w.ana, `{"filter":{"user":"ana"}}`)
}
