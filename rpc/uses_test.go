package rpc

import (
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func TestKeyUsageIsRecorded(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t, func(_ *cluster.Config, c *Config) { c.usesEvery = 10 * time.Millisecond }), limited(t)
	lastUsed := func(name string) (ms int64) {
		node.View(func(m *fsm.Machine) { ms = m.Key(name).GetLastUsedMs() })
		return ms
	}
	queues := fairlanev1connect.NewQueueServiceClient(node.admin(t), node.url)
	node.makeKey(t, &logv1.ApiKey{Name: "unused", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}})
	if _, err := queues.ListQueues(ctx, &v1.ListQueuesRequest{}); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, ctx, "the key's use is recorded", func() bool { return lastUsed("root") != 0 })
	if ms := lastUsed("unused"); ms != 0 {
		t.Errorf("an unused key was last used at %d", ms)
	}
}
