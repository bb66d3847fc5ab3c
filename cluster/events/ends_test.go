package events

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestEndWatchesSignalOnlyEnds(t *testing.T) {
	for stopped := range 3 {
		f := New(Config{}, Position{Epoch: 1})
		var watches [3]*EndWatch
		for i := range watches {
			watches[i], _ = f.WatchEnds([]uint64{5, 6, 5})
		}
		watches[stopped].Stop()
		expect := func(what string, want bool) {
			f.dispatchRound()
			for i, w := range watches {
				if got := len(w.ended) > 0; got != (want && i != stopped) {
					t.Errorf("after %s, with watch %d stopped, watch %d is signalled: %v", what, stopped, i, got)
				} else if got {
					<-w.Ended()
				}
			}
		}
		f.Publish(&fsm.Outcome{Epoch: 1, Index: 1, Outputs: []fsm.JobID{5},
			Events: []fsm.Event{{Job: 5, State: logv1.State_STATE_RUNNING}, {Place: 1, Job: 7, State: logv1.State_STATE_FAILED}}})
		expect("other changes", false)
		f.Publish(&fsm.Outcome{Epoch: 1, Index: 2, Events: []fsm.Event{{Job: 6, State: logv1.State_STATE_FAILED}}})
		expect("an end", true)
		f.Restored(Position{1, 9, LastPlace})
		expect("a snapshot", true)

		if _, ok := f.WatchEnds(make([]uint64, MaxAwaitedJobs)); ok {
			t.Error("the limit is exceeded")
		}
		watches[(stopped+1)%3].Stop()
		watches[(stopped+2)%3].Stop()
		if len(f.ends) != 0 || f.awaited != 0 || f.watches.Load() != 0 {
			t.Error("stopped watches are kept")
		}
	}
}
