package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const retryAfterMs = 5_000

func limitedSim(t *testing.T, maxRunning int64) *sim {
	s := newSim(t, 4, logv1.Mode_MODE_FIFO)
	s.setLimit("llm", perCluster, &logv1.LimitNumbers{MaxRunning: &maxRunning})
	return s
}

// refuse ends a claim with a 429, and reports whether the limit is then paused. It continues on a
// restored machine.
func (s *sim) refuse(c *logv1.ClaimResult) bool {
	s.end(c.GetFence(), &logv1.Finish{Outcome: &logv1.Finish_Snooze{Snooze: &logv1.Snooze{Limit: "llm", DelayMs: retryAfterMs}}})
	twin, err := restored(s.m)
	if err != nil {
		s.t.Fatal(err)
	}
	s.m = twin
	limit, _ := s.m.LimitStatus("llm", s.wall)
	return limit.State.Paused
}

// provide plays a provider that responds after a second. It returns the jobs that succeeded, the
// number of refusals, and how many of them left the limit paused.
func (s *sim) provide(seconds int, refuses func(id uint64) bool) (done []uint64, refusals, pauses int) {
	for range seconds {
		var claims []*logv1.ClaimResult
		for len(s.idle) > 0 && s.m.Peek(fsm.SessionID(s.idle[0]), 0) == fsm.PeekJob {
			claims = append(claims, s.claim())
		}
		s.run(1000)
		for _, c := range claims {
			if id := c.GetJob().GetId(); refuses(id) {
				refusals, pauses = refusals+1, pauses+int(count(s.refuse(c)))
			} else {
				s.end(c.GetFence(), &logv1.Finish{})
				done = append(done, id)
			}
		}
	}
	return done, refusals, pauses
}

func always(uint64) bool { return true }

func TestOversizedPromptsBackOffAlone(t *testing.T) {
	for _, c := range []struct{ maxRunning, oversized int }{{1, 1}, {4, 1}, {1, 9}, {4, 9}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			s, large := limitedSim(t, int64(c.maxRunning)), limitedJob("ana", "llm", 1)
			large.Priority = 1
			s.enqueue(c.oversized, large)
			first := s.enqueue(30, limitedJob("ben", "llm", 1))
			done, refusals, pauses := s.provide(600, func(id uint64) bool { return id < first })
			alone := s.m.Insight().Refused()
			// Beside another job's refusal, one that backs off also sees a pause.
			if len(done) != 30 || len(alone) != c.oversized || pauses > 2*c.oversized+c.maxRunning-1 || refusals > 9*c.oversized {
				t.Errorf("%d jobs succeeded and %d back off, after %d refusals and %d pauses", len(done), len(alone), refusals, pauses)
			}
			if slices.ContainsFunc(alone, func(r fsm.RefusedJob) bool { return r.Job.GetCharged() > 0 }) {
				t.Error("a refusal used an attempt")
			}
			if done, _, _ = s.provide(620, func(uint64) bool { return false }); len(done) != c.oversized || len(s.m.Insight().Refused()) > 0 {
				t.Errorf("with a higher quota, %v succeeded", done)
			}
		})
	}
}

func TestAnOutageKeepsPausing(t *testing.T) {
	for _, jobs := range []int{1, 3, 40} {
		s := limitedSim(t, 1)
		s.enqueue(jobs, limitedJob("ana", "llm", 1))
		if _, refusals, pauses := s.provide(300, always); refusals != 50 || pauses != 50 || len(s.m.Insight().Refused()) > 0 {
			t.Errorf("%d jobs: %d refusals caused %d pauses", jobs, refusals, pauses)
		}
		// After the first success, all jobs are back in their places.
		if done, _, _ := s.provide(jobs, func(uint64) bool { return false }); len(done) != jobs || !slices.IsSorted(done[1:]) {
			t.Errorf("%d jobs: after the outage, %v succeeded", jobs, done)
		}
	}
}

func TestAnOutageKeepsTheOrderOfACoordinator(t *testing.T) {
	s, job := limitedSim(t, 1), limitedJob("ana", "llm", 1)
	job.Coordinator = "chat"
	first := s.enqueue(3, job)
	if done, _, _ := s.provide(60, func(id uint64) bool { return id == first }); len(done) > 0 {
		t.Errorf("%v overtook the first job", done)
	}
}

func TestARefusedJobReturnsIfNoOtherStarts(t *testing.T) {
	s, unserved := limitedSim(t, 1), limitedJob("ben", "llm", 1)
	unserved.Queue = "other"
	s.try(limitedJob("ana", "llm", 1), unserved)
	if _, refusals, _ := s.provide(1+5+1+5+10+1, always); refusals != 3 {
		t.Errorf("the job ran %d times", refusals)
	}
}

func TestAPaidStepIsASuccess(t *testing.T) {
	s := limitedSim(t, 4)
	s.enqueue(2, limitedJob("ana", "llm", 1))
	save := func(run simRun, name string, cost int64) {
		s.must(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: &logv1.SaveCheckpoints{Session: run.session, Fence: run.fence, Cost: &cost,
			Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: name}}}}})
	}
	s.claim()
	s.provide(12, always)
	for _, c := range []struct {
		name   string
		cost   int64
		pauses bool
	}{{"free", 0, true}, {"free", 5, true}, {"paid", 10, false}} {
		if save(s.running[0], c.name, c.cost); s.refuse(s.claim()) != c.pauses {
			t.Errorf("after another job's step, want %+v", c)
		}
		s.run(3 * retryAfterMs)
	}
	own := s.claim()
	s.must(&logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: &logv1.SaveCheckpoints{Session: s.running[1].session, Fence: own.GetFence(),
		Checkpoints: []*logv1.NewCheckpoint{{Type: logv1.CheckpointType_CHECKPOINT_TYPE_CURSOR, Name: "log of the error"}}}}})
	if s.refuse(own) {
		t.Error("a new cursor has reset the job's count")
	}
	s.run(5 * retryAfterMs)
	slices.Reverse(s.idle) // only its worker can resume it
	own = s.claim()
	if save(s.running[1], "own", 0); !s.refuse(own) {
		t.Error("the job's own step did not reset its count")
	}
}

func TestOnlyTheDefaultBackoffHasJitter(t *testing.T) {
	second := &logv1.Limits{BackoffFirstMs: proto.Int64(1000)}
	for name, c := range map[string]struct{ job, queue, cluster *logv1.Limits }{
		"default": {}, "job": {job: second}, "queue": {queue: second}, "cluster": {cluster: &logv1.Limits{BackoffMostMs: proto.Int64(9000)}},
	} {
		s, delays := newSim(t, 1, roundRobin), []int64{}
		s.setQueue(&logv1.QueueSettings{Limits: c.queue})
		s.must(settingsCommand(&logv1.Settings{Limits: c.cluster}))
		for range 100 {
			id := s.enqueue(1, &logv1.NewJob{Kind: "k", Limits: c.job})
			s.end(s.claim().GetFence(), &logv1.Finish{Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{}}})
			j, _ := s.m.Job(fsm.JobID(id))
			delays = append(delays, j.GetDueMs()-s.wall)
		}
		slices.Sort(delays)
		delays = slices.Compact(delays)
		if most := slices.Max(delays); delays[0] < 1000 || name == "default" && (most > 1250 || len(delays) < 70) || name != "default" && most != 1000 {
			t.Errorf("%s: the delays are %v", name, delays)
		}
	}
}
