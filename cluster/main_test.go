package cluster

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/fairlane-scheduler/fairlane/internal/leak"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestMain(m *testing.M) {
	// Most tests wait for elections. With the race detector, more at once would starve the nodes.
	testenv.FlagDefault("test.parallel", 8, 4)
	testenv.FlagDefault("stage.count", 20, 200)
	testenv.FlagDefault("power.count", 5, 30)
	testenv.FlagDefault("sweep.faults", 12, 150)
	// raft never answers some of what it was asked at the moment of its shutdown.
	leak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/fairlane-scheduler/fairlane/cluster.await.func1"),
		goleak.IgnoreAnyFunction("github.com/fairlane-scheduler/fairlane/cluster.(*leadership).commit.func1"),
		// So do transfers of leadership in TestPower.
		goleak.IgnoreAnyFunction("github.com/hashicorp/raft.(*Raft).leadershipTransfer"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/raft.(*Raft).leaderLoop.func2"))
}
