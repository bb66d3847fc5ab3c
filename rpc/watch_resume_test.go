package rpc

import (
	"slices"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// A watch is also signalled when the job is unchanged: for output, and late for events that the
// client already has. A resumed watch must send nothing then.
func TestResumedJobWatchSendsOnlyChanges(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		progress *v1.Progress
		want     []string
	}{
		"output":   {nil, []string{"headers", "JOB_STATE_SUCCEEDED"}},
		"progress": {&v1.Progress{Fraction: 0.5}, []string{"headers", "JOB_STATE_RUNNING", "JOB_STATE_SUCCEEDED"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := startNode(t)
			ctx := limited(t)
			r := claimOne(t, node, "w")
			s := &server{node: node.Node, lead: node.Node, leaderWait: time.Minute, idleTick: 10 * time.Millisecond}
			_, at := s.jobAt(r.job)

			var got []string
			ended := false
			err := s.followJob(ctx, &v1.WatchJobRequest{Id: r.job, After: at.String()}, sink[v1.WatchJobResponse]{
				send: func(m *v1.WatchJobResponse) error {
					if m != nil {
						got = append(got, m.Job.State.String())
						return nil
					}
					if got = append(got, "headers"); len(got) > 1 {
						return nil
					}
					// All watches of a job are signalled together, so this one shows when the other was.
					witness, err := node.Watch(events.Topic{Job: fsm.JobID(r.job)}, events.WatchJobs)
					if err != nil {
						return err
					}
					defer witness.Stop()
					r.append(t, node, 0, "text", c.progress)
					_, err = witness.Wait(ctx, 0, nil)
					return err
				},
				idle: func() error {
					if !ended && len(got) >= len(c.want)-1 {
						ended = true
						r.end(t, node, succeed())
					}
					return nil
				},
			})
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("got %v, %v; want %v", got, err, c.want)
			}
		})
	}
}
