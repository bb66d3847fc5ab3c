package rpc

import (
	"fmt"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestQueueLimitCoversTheBacklog(t *testing.T) {
	w := newControlWorld(t)
	w.must(t, w.admin, "LimitService/SetLimit", `{"name":"one","settings":{"numbers":{"max_running":1}}}`)
	w.fail(w.enqueue(w.ana, ""), "429", backOff)
	running := w.enqueue(w.ana, "")
	fence := w.claim(running)
	first := w.enqueue(w.ana, "")
	w.enqueue(w.ben, inAnHour)
	w.enqueue(w.ana, `,"options":{"limited_by":["one"]}`+inAnHour)
	w.enqueue(w.shop, inAnHour)
	uncovered := func(want string) {
		t.Helper()
		got := ""
		set := `{"name":"q","settings":{"options":{"limited_by":["one"]}}}`
		for _, u := range ask[v1.SetQueueResponse](t, w.world, w.admin, "QueueService/SetQueue", set).GetUncovered() {
			got += fmt.Sprint(u.GetLimit(), " ", u.GetWaiting(), u.GetRunning())
		}
		if got != want {
			t.Errorf("uncovered: %q, want %q", got, want)
		}
	}
	uncovered("one 3 1")

	const add = `{"filter":{"queue":"q"},"update":{"add_limit":"one"}`
	if res := ask[v1.UpdateManyResponse](t, w.world, w.ana, updateManyMethod, add+`}`); res.GetMatched() != 2 || res.GetChanged() != 2 {
		t.Errorf("a client covers only its own waiting jobs: %v", res)
	}
	w.refuses(t, w.ana, updateJobMethod, jobRequest(running, `,"update":{"add_limit":"one"}`), "WRONG_STATE", "running")
	uncovered("one 1 1")
	if res := ask[v1.UpdateManyResponse](t, w.world, w.admin, updateManyMethod, add+`,"dry_run":true}`); res.GetMatched() != 2 {
		t.Errorf("dry run: %v", res)
	}
	w.must(t, w.admin, updateManyMethod, add+`}`)
	uncovered("")
	w.claim(0)
	w.finish(fence, `"success":{}`)
	w.claim(first)
}

func TestEffectiveValuesAreOnlyForTheOwner(t *testing.T) {
	w := newControlWorld(t)
	get := jobRequest(w.enqueue(w.ana, `,"limits":{"backoff_first_ms":3600000}`), "")
	own := ask[v1.GetResponse](t, w.world, w.ana, "JobService/Get", get)
	if own.GetEffectiveLimits().GetBackoffMostMs() != 3_600_000 || len(own.GetAdjustments()) != 1 || own.GetJob().GetLimits().BackoffMostMs != nil {
		t.Errorf("the owner sees %v", own)
	}
	if other := ask[v1.GetResponse](t, w.world, w.ben, "JobService/Get", get); other.GetEffectiveLimits() != nil || len(other.GetAdjustments()) > 0 {
		t.Errorf("another user sees %v", other)
	}
}
