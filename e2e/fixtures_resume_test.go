package e2e

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// resumingWorker serves the queue of a part's resumable job.
func (f *fixture) resumingWorker(name, part string) *harness.Worker {
	worker, err := f.cluster.RegisterAs(f.ctx, &fairlanev1.RegisterRequest{
		Name: name + "-" + part, Nonce: 1, Lanes: part + "-resume:1", Resumable: true})
	f.check(err)
	return worker
}

// fillResumable stores a job that has saved a step and a cursor and now waits for a signal. It has
// a callback, and a child that has failed and was retried in its place.
func (f *fixture) fillResumable(part string) {
	queue := fmt.Sprintf(`"queue":"%s-resume"`, part)
	id := f.enqueue(part, "suspended", queue)
	f.record.Jobs[part+"/suspended"] = id
	f.record.Jobs[part+"/callback"] = f.enqueue(part, "callback",
		fmt.Sprintf(`%s,"options":{"after":[%d],"when":"WHEN_ENDED","callback":true}`, queue, id))

	worker := f.resumingWorker("old", part)
	fence := f.claim(worker).GetFence()
	claim := fmt.Sprintf(`"session":%d,"fence":%d`, worker.ID, fence)
	f.call(`ResumeService/SaveCheckpoints {` + claim + `,"sequence":1,"cost":5,"checkpoints":[
		{"type":"CHECKPOINT_TYPE_STEP","name":"draft","value":"InBhaWQi","durationMs":40},
		{"type":"CHECKPOINT_TYPE_CURSOR","name":"row","value":"Nw=="}]}`)
	f.call(`ResumeService/EnqueueChildren {` + claim + `,"children":[
		{"name":"page","job":{"kind":"child",` + queue + `,"limits":{"maxAttempts":1}}}]}`)
	_, err := worker.Finish(f.ctx, &fairlanev1.FinishRequest{Fence: fence,
		Outcome: &fairlanev1.FinishRequest_Suspend{Suspend: &fairlanev1.Suspend{Signal: "approved", TimeoutMs: 86_400_000}}})
	f.check(err)

	child := f.claim(worker)
	_, err = worker.Fail(f.ctx, child.GetFence(), "broken")
	f.check(err)
	f.call(fmt.Sprintf(`JobService/Retry {"id":%d}`, child.GetJob().GetId()))
	retry := f.claim(worker)
	_, err = worker.Succeed(f.ctx, retry.GetFence(), "page")
	f.check(err)
	f.record.Jobs[part+"/child"], f.record.Jobs[part+"/child-retry"] = child.GetJob().GetId(), retry.GetJob().GetId()
}

// checkResumes sends the signal. The job must run again, and then its callback.
func (f *fixture) checkResumes() {
	if f.format < resumeFormat {
		return
	}
	for _, part := range fixtureParts {
		f.call(fmt.Sprintf(`ResumeService/SignalJob {"id":%d,"name":"approved","json":"true"}`, f.record.Jobs[part+"/suspended"]))
		worker := f.resumingWorker("new", part)
		for _, kind := range []string{"suspended", "callback"} {
			claim := f.claim(worker)
			if id := claim.GetJob().GetId(); id != f.record.Jobs[part+"/"+kind] {
				f.t.Errorf("job %d ran instead of %s/%s", id, part, kind)
			}
			_, err := worker.Succeed(f.ctx, claim.GetFence(), "")
			f.check(err)
		}
	}
}
