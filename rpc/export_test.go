package rpc

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const exportMethod = "ExportService/ExportJobs"

func TestExportShowsWhatGetShows(t *testing.T) {
	w := newControlWorld(t)
	large := `,"json":"\"` + strings.Repeat("x", 600<<10) + `\""`
	w.finish(w.claim(w.enqueue(w.ana, `,"json":"1"`)), `"success":{"result":"b2s="}`)
	w.claim(w.enqueue(w.ana, large))
	w.enqueue(w.ana, large)
	w.enqueue(w.ben, `,"json":"2"`)
	w.enqueue(w.shop, `,"json":"3"`)
	for name, c := range map[string]struct {
		as          *http.Client
		jobs, pages int
	}{"ana": {w.ana, 5, 2}, "ben": {w.ben, 5, 1}, "shop": {w.shop, 1, 1}, "worker": {w.worker, 5, 1}, "admin": {w.admin, 5, 2}} {
		jobs, pages := 0, 0
		for before := uint64(0); pages == 0 || before != 0; pages++ {
			page := ask[v1.ExportJobsResponse](t, w.world, c.as, exportMethod, `{"before_id":`+number(before)+`}`)
			for _, job := range page.GetJobs() {
				if got := ask[v1.GetResponse](t, w.world, c.as, "JobService/Get", jobRequest(job.GetId(), "")); !proto.Equal(job, got.GetJob()) {
					t.Errorf("%s exports %.200v, and gets %.200v", name, job, got.GetJob())
				}
			}
			jobs, before = jobs+len(page.GetJobs()), page.GetNextBeforeId()
		}
		if jobs != c.jobs || pages != c.pages {
			t.Errorf("%s exports %d jobs in %d pages, want %d in %d", name, jobs, pages, c.jobs, c.pages)
		}
	}
}

func TestFinishTimeRangesMeetExactly(t *testing.T) {
	w := newControlWorld(t)
	id := w.fail(w.enqueue(w.ana, ""), "broken", noMoreRuns)
	w.enqueue(w.ana, "")
	at := w.job(id).GetFinishedMs()
	filter := func(field string, ms int64) string { return fmt.Sprintf(`{"filter":{"finished_%s_ms":%d}}`, field, ms) }
	w.finds(w.ana, filter("before", at))
	w.finds(w.ana, filter("from", at), id)
	w.finds(w.ana, filter("before", at+1), id)
	w.finds(w.ana, filter("from", at+1))
	if deleted := ask[v1.DeleteManyResponse](t, w.world, w.ana, deleteManyMethod, filter("before", at)); deleted.GetMatched() != 0 {
		t.Errorf("deleted %v", deleted)
	}
	w.refuses(t, w.ana, exportMethod, filter("before", at+time.Hour.Milliseconds()), "in the future for the cluster")
	w.refuses(t, w.ana, "JobService/CancelMany", filter("from", at), "a finished job cannot be cancelled")
	w.refuses(t, w.ana, "JobService/List", `{"filter":{"finished_from_ms":5,"finished_before_ms":5}}`, "filter.finished_before_ms")
}

// An idle cluster writes nothing, so the clock of its state is behind until the export advances it.
func TestExportClosesItsRangeOnAnIdleCluster(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var wall int64
	w.View(func(m *fsm.Machine) { wall, _ = m.Clocks() })
	waitUntil(t, limited(t), "the clock moves", func() bool { return w.Now() > wall })
	w.must(t, w.admin, exportMethod, fmt.Sprintf(`{"filter":{"finished_before_ms":%d}}`, w.Now()))
}
