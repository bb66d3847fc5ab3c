package simulate

import (
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A chain of two jobs has a callback. The first job fails, and is repaired once the callback has run.
func TestRepairsAreReplayed(t *testing.T) {
	retry := func(r *logv1.Retry) *logv1.Command { return &logv1.Command{Op: &logv1.Command_Retry{Retry: r}} }
	many := func(r *logv1.RetryMany) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: r}}
	}
	for name, commands := range map[string][]*logv1.Command{
		"repair":      {retry(&logv1.Retry{Job: 3, Repair: true})},
		"bulk repair": {many(&logv1.RetryMany{Jobs: []uint64{2}, Repair: true})},
		"retries":     {retry(&logv1.Retry{Job: 2}), retry(&logv1.Retry{Job: 2}), retry(&logv1.Retry{Job: 3})},
		"bulk retry":  {many(&logv1.RetryMany{Jobs: []uint64{2, 3}})},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t)
			other, session := s.worker("other", "slow:1"), s.worker("w", "q:1")
			s.at(0, enqueue(job("ben", "slow")))
			slow := s.at(0, claim(other, 0))[0].GetClaim().GetFence()
			chain := enqueue(job("ana", "q"), job("ana", "q"), job("ana", "q"))
			chain.GetEnqueue().AllOrNothing = true
			chain.GetEnqueue().Jobs[1].Limits = &logv1.Limits{AfterPositions: []uint32{0}}
			chain.GetEnqueue().Jobs[2].Limits = &logv1.Limits{AfterPositions: []uint32{1}, When: logv1.When_WHEN_ENDED.Enum(), Callback: proto.Bool(true)}
			s.at(0, chain)
			s.at(100, failed(session, s.at(0, claim(session, 0))[0].GetClaim().GetFence(), &logv1.Failure{Discard: true}))
			s.work(session, 100)
			s.at(300, commands...)
			s.work(session, 200)
			s.at(1000, done(other, slow, 0))
			path := s.end()
			wantStarts(t, "as recorded", whatIf(t, path, unchanged), 0, 0, 100, 300, 500, 700)

			// With one slot for both queues, the repair is requested before its job has failed.
			got := simulated(t, path, Options{Order: 100, Changes: Changes{WithoutRecorded: true, Workers: []Worker{{Name: "one", Lanes: lanesOf(t, "slow>q:1")}}}})
			wantStarts(t, "with one slot", got.Simulated, 0, 1000, 1100, 1200, 1400, 1600)
		})
	}
}
