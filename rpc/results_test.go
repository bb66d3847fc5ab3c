package rpc

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// openWait returns when the leader holds a wait: of two requests in one group, the later ends the earlier.
func openWait(t *testing.T, as *http.Client, url string, ids ...uint64) <-chan []*v1.JobResult {
	t.Helper()
	ctx, responses := limited(t), make(chan []*v1.JobResult, 2)
	for range 2 {
		go func() {
			res, err := fairlanev1connect.NewResultServiceClient(as, url).WaitResults(ctx, &v1.WaitResultsRequest{Ids: ids, WaitMs: maxWaitMs, Group: 7})
			if err != nil {
				t.Error(err)
			}
			responses <- res.GetResults()
		}()
	}
	if early := <-responses; len(early) > 0 {
		t.Errorf("unfinished jobs have the results %v", early)
	}
	return responses
}

func TestWaitResultsEndsWithAnyJob(t *testing.T) {
	w := newControlWorld(t)
	slow, quick := w.enqueue(w.ana, `,"delayMs":3600000`), w.enqueue(w.ana, "")
	own, others := openWait(t, w.ana, w.url, slow, quick), openWait(t, w.ben, w.url, quick)
	w.finish(w.claim(quick), `"success":{"result":"NDI="}`)
	if got := <-own; len(got) != 1 || got[0].GetId() != quick || string(got[0].GetResult()) != "42" {
		t.Errorf("the owner gets %v", got)
	}
	if got := <-others; len(got) != 1 || !got[0].GetRedacted() || got[0].GetResult() != nil || !isFinal(got[0].GetState()) {
		t.Errorf("another user gets %v", got)
	}

	dependent := openWait(t, w.ana, w.url, w.enqueue(w.ana, fmt.Sprintf(`,"options":{"after":[%d]}`, slow)))
	w.must(t, w.ana, "JobService/Cancel", jobRequest(slow, ""))
	if got := <-dependent; len(got) != 1 || got[0].GetState() != v1.JobState_JOB_STATE_CANCELLED {
		t.Errorf("after its prerequisite was cancelled: %v", got)
	}
}

func TestWaitResultsIsPagedAndNamesUnknownJobs(t *testing.T) {
	w := newControlWorld(t)
	first, second := w.enqueue(w.ana, ""), w.enqueue(w.ana, "")
	for _, id := range []uint64{first, second} {
		w.finish(w.claim(id), `"success":{"result":"`+base64.StdEncoding.EncodeToString(make([]byte, 600<<10))+`"}`)
	}
	got := ask[v1.WaitResultsResponse](t, w.world, w.ana, "ResultService/WaitResults", fmt.Sprintf(`{"ids":[999,%d,%d]}`, first, second)).GetResults()
	if len(got) != 2 || got[0].GetUnknown().GetReason() != "UNKNOWN_JOB" || len(got[1].GetResult()) != 600<<10 {
		t.Errorf("%.300v", got)
	}
}
