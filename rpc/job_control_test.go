package rpc

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	updateJobMethod  = "JobControlService/UpdateJob"
	updateManyMethod = "JobControlService/UpdateMany"
	deleteJobMethod  = "JobControlService/DeleteJob"
	deleteManyMethod = "JobControlService/DeleteMany"
	retryWithMethod  = "JobControlService/RetryWithPayload"
	attemptsMethod   = "JobControlService/ListAttempts"

	inAnHour   = `,"delay_ms":3600000`
	runNow     = `,"update":{"run_now":true}`
	backOff    = `"retry_after_ms":3600000`
	noMoreRuns = `"discard":true`
)

// controlWorld has two users who share the queue q, a team with a prefix, and one worker.
type controlWorld struct {
	*world
	t                      *testing.T
	ana, ben, shop, worker *http.Client
	session                uint64
}

func newControlWorld(t *testing.T) *controlWorld {
	t.Parallel()
	w := &controlWorld{world: newWorld(t), t: t}
	w.must(t, w.admin, "ClusterService/SetSettings", `{"settings":{"worker_backoff_ms":0,"limits":{"lease_ms":3600000,"exclusion_window_ms":0}}}`)
	w.ana = w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "ana", Users: []string{"ana"}})
	w.ben = w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "ben", Users: []string{"ben"}})
	w.shop = w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "shop", AllUsers: true, Prefix: "shop_"})
	w.worker = w.keyFor(t, logv1.Role_ROLE_WORKER, &logv1.ApiKey{Name: "workers", AllUsers: true})
	w.register("w1")
	return w
}

func jobRequest(id uint64, more string) string { return fmt.Sprintf(`{"id":%d%s}`, id, more) }

func (w *controlWorld) register(name string) {
	body := `{"name":"` + name + `","nonce":1,"lanes":"*:9"}`
	w.session = ask[v1.RegisterResponse](w.t, w.world, w.worker, "WorkerService/Register", body).GetSession()
}

func (w *controlWorld) enqueue(as *http.Client, more string) uint64 {
	w.t.Helper()
	where := `"queue":"q"`
	if as == w.shop {
		where = `"queue":"shop_q","user":"shop_eve"`
	}
	return ask[v1.EnqueueResponse](w.t, w.world, as, "JobService/Enqueue", `{"job":{"kind":"k",`+where+more+`}}`).GetId()
}

// claim returns the fencing token of the next job, which must be want. 0 wants no job.
func (w *controlWorld) claim(want uint64) uint64 {
	w.t.Helper()
	claim := ask[v1.ClaimResponse](w.t, w.world, w.worker, "WorkerService/Claim", fmt.Sprintf(`{"session":%d}`, w.session)).GetClaim()
	if claim.GetJob().GetId() != want {
		w.t.Fatalf("claimed job %d, want %d", claim.GetJob().GetId(), want)
	}
	return claim.GetFence()
}

func (w *controlWorld) finish(fence uint64, outcome string) {
	w.t.Helper()
	w.must(w.t, w.worker, "WorkerService/Finish", fmt.Sprintf(`{"session":%d,"fence":%d,%s}`, w.session, fence, outcome))
}

func (w *controlWorld) fail(id uint64, text, then string) uint64 {
	w.t.Helper()
	w.finish(w.claim(id), fmt.Sprintf(`"failure":{"error":%q,%s}`, text, then))
	return id
}

func (w *controlWorld) job(id uint64) *v1.Job {
	w.t.Helper()
	return ask[v1.GetResponse](w.t, w.world, w.admin, "JobService/Get", jobRequest(id, "")).GetJob()
}

func (w *controlWorld) finds(as *http.Client, request string, want ...uint64) *v1.ListResponse {
	w.t.Helper()
	page := ask[v1.ListResponse](w.t, w.world, as, "JobService/List", request)
	var ids []uint64
	for _, job := range page.GetJobs() {
		ids = append(ids, job.GetId())
	}
	if !slices.Equal(ids, want) {
		w.t.Errorf("%.200s finds %v, want %v", request, ids, want)
	}
	return page
}

func TestJobControlUpdatesOnlyUnclaimedJobs(t *testing.T) {
	w := newControlWorld(t)
	id := w.enqueue(w.ana, inAnHour)
	w.claim(0)
	w.must(t, w.ana, updateJobMethod, jobRequest(id, runNow))
	w.must(t, w.ana, updateJobMethod, jobRequest(id, `,"update":{"delay_ms":3600000}`))
	w.claim(0)
	w.must(t, w.ana, updateJobMethod, jobRequest(id, runNow))
	fence := w.claim(id)
	w.refuses(t, w.ana, updateJobMethod, jobRequest(id, `,"update":{"priority":1}`), "WRONG_STATE", "running")
	w.must(t, w.ana, updateManyMethod, `{"filter":{"queue":"q"},"update":{"priority":1}}`)
	w.finish(fence, `"success":{}`)
	w.refuses(t, w.ana, updateJobMethod, jobRequest(id, runNow), "WRONG_STATE", "succeeded")
	if job := w.job(id); job.GetPriority() != 0 {
		t.Errorf("the claimed job was changed: %v", job)
	}
}

func TestJobControlKeepsLimitsAndCoordinators(t *testing.T) {
	w := newControlWorld(t)
	w.must(t, w.admin, "LimitService/SetLimit", `{"name":"one","settings":{"numbers":{"max_running":1}}}`)
	for _, constraint := range []string{`,"options":{"limited_by":["one"]}`, `,"coordinator":"db"`} {
		failed := w.fail(w.enqueue(w.ana, constraint), "boom", noMoreRuns)
		fence := w.claim(w.enqueue(w.ana, constraint))
		delayed := w.enqueue(w.ana, constraint+inAnHour)
		w.must(t, w.ana, updateJobMethod, jobRequest(delayed, `,"update":{"run_now":true,"priority":9}`))
		edited := ask[v1.RetryWithPayloadResponse](t, w.world, w.ana, retryWithMethod, jobRequest(failed, `,"json":"2"`)).GetId()
		for _, next := range []uint64{delayed, edited} {
			w.claim(0)
			w.finish(fence, `"success":{}`)
			fence = w.claim(next)
		}
		w.finish(fence, `"success":{}`)
	}
}

func TestJobControlKeepsCeilingsAndQuotas(t *testing.T) {
	w := newControlWorld(t)
	failed := w.fail(w.enqueue(w.ana, `,"priority":9,"json":"1"`), "boom", noMoreRuns)
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"q","settings":{"priority_ceiling":3,"max_bytes":10000}}`)
	one, many := w.enqueue(w.ana, ""), w.enqueue(w.ben, "")
	w.must(t, w.ana, updateJobMethod, jobRequest(one, `,"update":{"priority":9}`))
	w.must(t, w.ben, updateManyMethod, `{"filter":{"queue":"q"},"update":{"priority":9}}`)
	w.refuses(t, w.ana, retryWithMethod, jobRequest(failed, `,"data":"`+strings.Repeat("A", 20000)+`"`), "QUOTA_EXCEEDED")
	w.refuses(t, w.ana, retryWithMethod, jobRequest(failed, `,"json":"{"`), "INVALID_ARGUMENT")
	edited := ask[v1.RetryWithPayloadResponse](t, w.world, w.ana, retryWithMethod, jobRequest(failed, `,"json":"2"`)).GetId()
	for _, id := range []uint64{one, many, edited} {
		if job := w.job(id); job.GetPriority() != 3 {
			t.Errorf("want the ceiling as priority: %v", job)
		}
	}
	if old, made := w.job(failed), w.job(edited); old.GetJson() != "1" || made.GetJson() != "2" || made.GetRetryOf() != failed {
		t.Errorf("%v was retried as %v", old, made)
	}
}

func TestJobControlDelete(t *testing.T) {
	w := newControlWorld(t)
	const key = `,"idempotency_key":"once"`
	done := w.fail(w.enqueue(w.ana, ""), "boom", noMoreRuns)
	id := w.enqueue(w.ana, key)
	w.refuses(t, w.ana, deleteJobMethod, jobRequest(id, ""), "WRONG_STATE", "pending")
	fence := w.claim(id)
	w.must(t, w.ana, "JobService/Cancel", jobRequest(id, ""))
	w.refuses(t, w.admin, deleteJobMethod, jobRequest(id, ""), "WRONG_STATE", "no longer claimed")
	many := ask[v1.DeleteManyResponse](t, w.world, w.ana, deleteManyMethod, `{"filter":{"queue":"q"}}`)
	if many.GetChanged() != 1 || many.GetRefused().GetReason() != "WRONG_STATE" {
		t.Errorf("beside a live claim: %v", many)
	}
	w.finish(fence, `"success":{}`)
	w.must(t, w.ana, deleteJobMethod, jobRequest(id, ""))
	for _, gone := range []uint64{done, id} {
		w.refuses(t, w.ana, "JobService/Get", jobRequest(gone, ""), "UNKNOWN_JOB")
	}
	if again := w.enqueue(w.ana, key); again != id {
		t.Errorf("the key of job %d enqueued job %d", id, again)
	}
	w.claim(0)
}

func TestJobControlKeepsToOwnJobs(t *testing.T) {
	w := newControlWorld(t)
	failed, delayed := w.fail(w.enqueue(w.ana, ""), "boom", noMoreRuns), w.enqueue(w.ana, inAnHour)
	both := fmt.Sprintf(`{"filter":{"ids":[%d,%d]}`, failed, delayed)
	for _, other := range []*http.Client{w.ben, w.shop} {
		w.refuses(t, other, updateJobMethod, jobRequest(delayed, runNow), "NOT_YOURS")
		w.refuses(t, other, deleteJobMethod, jobRequest(failed, ""), "NOT_YOURS")
		w.refuses(t, other, retryWithMethod, jobRequest(failed, `,"json":"2"`), "NOT_YOURS")
		w.refuses(t, other, attemptsMethod, jobRequest(failed, ""), "NOT_YOURS")
		for _, end := range []string{`,"dry_run":true}`, `}`} {
			updated := ask[v1.UpdateManyResponse](t, w.world, other, updateManyMethod, both+runNow+end)
			deleted := ask[v1.DeleteManyResponse](t, w.world, other, deleteManyMethod, both+end)
			if updated.GetMatched()+deleted.GetMatched() != 0 {
				t.Errorf("another user's jobs match: %v, %v", updated, deleted)
			}
		}
	}
	w.finds(w.ana, both+"}", delayed, failed)
	w.finds(w.shop, both+"}")
	w.claim(0)
}

func TestJobControlSearchHidesOthersJobs(t *testing.T) {
	w := newControlWorld(t)
	owners := []*http.Client{w.ana, w.ben, w.shop}
	var ids []uint64
	for _, as := range owners {
		ids = append(ids, w.fail(w.enqueue(as, `,"idempotency_key":"order"`), "Secret "+strings.Repeat("x", 900), backOff))
	}
	w.enqueue(w.ana, inAnHour)
	for _, filter := range []string{`"error_contains":"sECRET"`, `"idempotency_key":"order"`, `"retrying":true`, `"worker":"w1"`} {
		w.finds(w.admin, `{"filter":{`+filter+`}}`, ids[2], ids[1], ids[0])
		for i, as := range owners {
			w.finds(as, `{"filter":{`+filter+`}}`, ids[i])
		}
		w.finds(w.ana, `{"filter":{"user":"ben",`+filter+`}}`)
		w.finds(w.ana, fmt.Sprintf(`{"filter":{"ids":[%d],%s}}`, ids[1], filter))
		// The errors of others cost nothing, or the cursor would tell their length.
		w.finds(w.ana, `{"max_looked":4,"filter":{`+filter+`}}`, ids[0])
	}
	w.finds(w.ana, `{"max_looked":1,"filter":{"idempotency_key":"order"}}`, ids[0])
}

func TestJobControlSearchByWorker(t *testing.T) {
	w := newControlWorld(t)
	id := w.fail(w.enqueue(w.ana, ""), "boom", `"retry_after_ms":0`)
	w.finds(w.ana, `{"filter":{"worker":"w1"}}`, id)
	w.register("w2")
	w.fail(id, "boom", backOff)
	w.finds(w.ana, `{"filter":{"worker":"w1"}}`)
	w.finds(w.ana, `{"filter":{"worker":"w"}}`)
	w.must(t, w.ana, "JobService/CancelMany", `{"filter":{"worker":"w2"}}`)
	w.finds(w.ana, `{"filter":{"worker":"w2","retrying":true}}`, id)
	w.must(t, w.ana, "JobService/CancelMany", `{"filter":{"worker":"w2","retrying":true}}`)
	w.finds(w.ana, `{"filter":{"retrying":true}}`)
}

func TestJobControlSearchIsBounded(t *testing.T) {
	w := newControlWorld(t)
	match := w.fail(w.enqueue(w.ana, ""), "needle", noMoreRuns)
	long := w.fail(w.enqueue(w.ana, ""), strings.Repeat("hay ", 1000), noMoreRuns)
	const search = `{"filter":{"error_contains":"needle"},"max_looked":100`
	if page := w.finds(w.ana, search+"}"); !page.GetPartial() || page.GetNextBeforeId() != long {
		t.Errorf("the first page: %v", page)
	}
	if page := w.finds(w.ana, search+`,"before_id":`+number(long)+"}", match); page.GetPartial() || page.GetNextBeforeId() != 0 {
		t.Errorf("the last page: %v", page)
	}
	if page := w.finds(w.ana, `{"limit":1}`, long); page.GetPartial() {
		t.Error("a full page is partial")
	}
	if count := ask[v1.DeleteManyResponse](t, w.world, w.ana, deleteManyMethod, search+`,"dry_run":true}`); count.GetNextBeforeId() != long {
		t.Errorf("a dry run: %v", count)
	}
	ids := `{"filter":{"ids":[` + strings.Repeat(`"18446744073709551615",`, maxPage-1) + number(match)
	w.finds(w.ana, ids+"]}}", match)
	w.refuses(t, w.ana, "JobService/List", ids+",1]}}", "filter.ids")
	w.refuses(t, w.ana, "JobService/List", `{"filter":{"error_contains":"`+strings.Repeat("x", maxSearchBytes+1)+`"}}`, "filter.error_contains")
	w.refuses(t, w.ana, deleteManyMethod, `{"filter":{"ids":[],"retrying":false}}`, "would match every job")
}

func TestJobControlAttemptsAreBounded(t *testing.T) {
	w := newControlWorld(t)
	const attempts = 40
	id, text := w.enqueue(w.ana, `,"limits":{"max_attempts":99}`), strings.Repeat("€", 5000)
	for range attempts {
		w.fail(id, text, `"retry_after_ms":0`)
	}
	res := ask[v1.ListAttemptsResponse](t, w.world, w.ana, attemptsMethod, jobRequest(id, ""))
	if res.GetOmitted() == 0 || int(res.GetOmitted())+len(res.GetAttempts()) != attempts {
		t.Fatalf("%d attempts, and %d omitted", len(res.GetAttempts()), res.GetOmitted())
	}
	size := 0
	for i, a := range res.GetAttempts() {
		size += len(a.GetError())
		if a.GetNumber() != res.GetOmitted()+int32(i)+1 || a.GetWorker() != "w1" || a.GetOutcome() != "failed" || a.GetEndedMs() == 0 ||
			!strings.HasPrefix(text, a.GetError()) || a.GetErrorTruncated() != (a.GetNumber() < attempts) {
			t.Errorf("attempt %v", a)
		}
	}
	if earlier := size - len(text); earlier < 4<<10 || earlier > 8<<10 {
		t.Errorf("the earlier errors have %d bytes", earlier)
	}
}
