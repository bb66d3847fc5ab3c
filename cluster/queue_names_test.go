package cluster

import (
	"errors"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func TestPunctuatedQueueNamesWaitForTheUpgrade(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.rules = fsm.FlowRules })
	for _, name := range []string{"high-priority", "mail.outbound"} {
		job, names := &logv1.NewJob{Kind: "k", Queue: name}, []string{"plain", name}
		for _, c := range []*logv1.Command{
			{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k"}, job}}}},
			{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: &logv1.Schedule{Name: "s", Spec: "@daily", Template: job}}}},
			{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: name}}},
			{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Lanes: []*logv1.Lane{{Chain: names, Slots: 1}}}}},
			{Op: &logv1.Command_SetLimit{SetLimit: &logv1.SetLimit{Name: "l", Settings: &logv1.LimitSettings{Queues: &logv1.LimitQueues{Names: names}}}}},
			{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: &logv1.ApiKey{Name: "k", Queues: names}}}},
			{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: &logv1.ApiKey{Name: "k", Prefix: name}}}},
		} {
			_, err := w.leader().Propose(w.limit(hangLimit), c)
			if refused, ok := errors.AsType[*RulesError](err); !ok || refused.Needs != 9 {
				t.Errorf("%v: %v", c, err)
			}
		}
	}
}
