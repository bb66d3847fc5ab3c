package fsm_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestResultsAreKept runs random histories under tight limits. No job disappears within 10 s of its
// finish, whatever deletes it.
func TestResultsAreKept(t *testing.T) {
	deleted := 0
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		h.extremes, h.old, h.controls = true, 0, false
		finished := map[fsm.JobID]int64{} // of the jobs in the state; 0: not yet
		for range *batches {
			b := h.batch()
			before, _ := m.Clocks()
			out := m.Apply(h.index, b)
			h.observe(b, out)
			now := max(before, b.GetNowMs()) // as the timers saw it, before a SetClock of the batch
			for id := fsm.JobID(1); uint64(id) <= m.Totals().Enqueued; id++ {
				if j, ok := m.Job(id); ok {
					finished[id] = j.GetFinishedMs()
					continue
				}
				// A time in the future is that of a clock that was set back.
				if at, was := finished[id]; was && at <= now {
					if deleted++; at == 0 || now < at+10_000 {
						return fmt.Errorf("job %d finished at %d and is gone at %d", id, at, now)
					}
				}
				delete(finished, id)
			}
		}
		return nil
	})
	if deleted == 0 {
		t.Error("no job was deleted")
	}
}

// TestFullStateRecovers follows the timers as a leader does, with more young history than one batch
// deletes. It takes one batch per deletion step, none before the time, and frees enough for new jobs.
func TestFullStateRecovers(t *testing.T) {
	const maxJobs, start = 40_000, 1_000_000
	s := &still{m: fsm.New(), wall: start}
	s.apply(settingsCommand(&logv1.Settings{MaxJobs: proto.Int64(maxJobs)}))
	jobs := make([]*logv1.NewJob, fsm.MaxJobsAtOnce)
	for i := range jobs {
		jobs[i] = &logv1.NewJob{Kind: "k"}
	}
	enqueue := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: jobs, AllOrNothing: true}}}
	for range maxJobs / len(jobs) {
		cancel := &logv1.CancelMany{}
		for _, outcome := range s.apply(enqueue).Results[0].GetEnqueue().GetOutcomes() {
			cancel.Jobs = append(cancel.Jobs, outcome.GetJob())
		}
		s.apply(&logv1.Command{Op: &logv1.Command_CancelMany{CancelMany: cancel}})
	}
	out := s.apply(enqueue)
	due, _, _, _ := s.m.NextTimers()
	if reason := out.Results[0].GetEnqueue().GetOutcomes()[0].GetRefusal().GetReason(); reason != logv1.Reason_REASON_STATE_FULL || out.More || due != start+10_000 {
		t.Fatalf("while the history is young: refusal %v, more %v, next timer at %d", reason, out.More, due)
	}
	s.wall = due
	if first, second := s.apply().More, s.apply().More; !first || second || s.m.Totals().Final != maxJobs-maxJobs/8 {
		t.Fatalf("more %v, then %v; %d jobs are left", first, second, s.m.Totals().Final)
	}
	if refusal := s.apply(enqueue).Results[0].GetEnqueue().GetOutcomes()[0].GetRefusal(); refusal != nil {
		t.Errorf("after 10 s: %v", refusal)
	}
}
