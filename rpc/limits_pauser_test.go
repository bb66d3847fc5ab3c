package rpc

import (
	"fmt"
	"net/http"
	"testing"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestWhoPausedALimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	want := func(as *http.Client, by string, job uint64) {
		t.Helper()
		got := ask[v1.GetLimitResponse](t, w, as, "LimitService/GetLimit", `{"name":"shared"}`).GetLimit()
		listed := ask[v1.ListLimitsResponse](t, w, as, "LimitService/ListLimits", `{}`).GetLimits()[0]
		for _, state := range []*v1.LimitState{got.GetState(), listed.GetState()} {
			if state.GetPausedBy() != by || state.GetPausedByJob() != job {
				t.Errorf("paused by %q for job %d, want %q and %d", state.GetPausedBy(), state.GetPausedByJob(), by, job)
			}
		}
	}
	pause := func(of *things, ms int) {
		t.Helper()
		w.must(t, withKey(of.workerKey), "WorkerService/Finish",
			of.fill(fmt.Sprintf(`{"session":"{session}","fence":"{fence}","snooze":{"limit":"shared","delay_ms":"%d"}}`, ms)))
	}
	pause(ana, 3_000_000)
	pause(ben, 1000) // it ends within the first pause
	for _, as := range []*http.Client{w.admin, withKey(ana.client), withKey(ana.workerKey)} {
		want(as, "home-uana", ana.held)
	}
	for _, as := range []*http.Client{withKey(ben.client), withKey(ben.workerKey), w.keyFor(t, logv1.Role_ROLE_VIEWER, &logv1.ApiKey{Name: "nobody"})} {
		want(as, "", 0)
	}
	w.must(t, w.admin, "LimitService/PauseLimit", `{"name":"shared"}`)
	want(w.admin, "root", 0)
	want(withKey(ana.client), "", 0)
	w.must(t, w.admin, "LimitService/ResumeLimit", `{"name":"shared"}`)
	want(w.admin, "", 0)
}
