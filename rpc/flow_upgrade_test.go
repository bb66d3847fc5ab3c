package rpc

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestLimitReportIsDroppedBelowItsFormat(t *testing.T) {
	t.Parallel()
	report := &v1.FinishRequest{Cost: proto.Int64(0), Outcome: &v1.FinishRequest_Snooze{Snooze: &v1.Snooze{Limit: "llm"}}}
	plain := &v1.FinishRequest{Outcome: &v1.FinishRequest_Snooze{Snooze: &v1.Snooze{DelayMs: 1000}}}
	// A node that has applied no entry is below every format version.
	for node, want := range map[*testNode]*v1.FinishRequest{openNode(t, false): plain, startNode(t): report} {
		command := finishCommand(report)
		if (&server{node: node.Node}).dropLimitReport(command); !proto.Equal(command, finishCommand(want)) {
			t.Errorf("got %v, want %v", command, finishCommand(want))
		}
	}
}

func TestWarmIsDroppedOnlyForAnOldCluster(t *testing.T) {
	for _, c := range []struct {
		warm, want uint32
		err        error
		resubmit   bool
	}{
		{2, 0, &cluster.RulesError{}, true},
		{1, 0, &cluster.RulesError{}, false},
		{2, 2, &cluster.RulesError{Forming: true}, false},
		{2, 2, errors.New("busy"), false},
		{2, 2, nil, false},
	} {
		command := registerCommand(&v1.RegisterRequest{Lanes: "q:1", Warm: c.warm})
		if resubmit := dropWarm(command, c.err); resubmit != c.resubmit || command.GetRegister().GetWarm() != c.want {
			t.Errorf("%+v: resubmit %v, %v", c, resubmit, command)
		}
	}
}
