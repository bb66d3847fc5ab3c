package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (n *team) putSchedule(name string) {
	template := &logv1.NewJob{Kind: "k", Queue: n.name + "_q", User: n.name + "_"}
	n.must(&logv1.Command{By: n.name, Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{NextMs: n.wall + 1000,
		Schedule: &logv1.Schedule{Name: name, Spec: "@every 1s", MaxInstances: 1000, Template: template}}}})
}

func (c *teams) revoke(name string) *logv1.KeyResult {
	return c.must(&logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: name}}}).GetKey()
}

// fireTen fires a schedule ten times, and returns the number of unfinished jobs in the cluster.
func (c *teams) fireTen(name string) int64 {
	for range 10 {
		view, _ := c.m.Schedule(name)
		r := view.Record
		c.wall = r.GetNextMs()
		due := &logv1.Due{Schedule: r.GetId(), Revision: r.GetRevision(), FirstMs: c.wall, LastMs: c.wall, Count: 1, NextMs: c.wall + 1000}
		c.must(&logv1.Command{Op: &logv1.Command_Fire{Fire: &logv1.Fire{Dues: []*logv1.Due{due}}}})
	}
	return c.m.QueueLoads()[0].Pending
}

func TestRevokedKeyKeepsItsQuota(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{})
	cluster.team("shop", &logv1.KeyQuota{MaxJobs: 3}).putSchedule("shop_tick")
	cluster.team("wiki", nil).putSchedule("wiki_tick")
	backup, err := restored(cluster.m)
	if err != nil {
		t.Fatal(err)
	}
	if out := cluster.revoke("shop"); !slices.Equal(out.GetSchedules(), []string{"shop_tick"}) || out.GetScheduleCount() != 1 {
		t.Errorf("the result of the revocation: %v", out)
	}
	cluster.revoke("wiki")
	cluster.reboot()
	if jobs := cluster.fireTen("shop_tick"); jobs != 3 {
		t.Errorf("%d jobs after the revocation", jobs)
	}

	// A restore brings the schedule back, but not the key.
	reopened := *cluster
	if reopened.m, err = fsm.Reopen(backup, fsm.Reopening{Epoch: 2, Replaces: cluster.m.Snapshot(), KeepKeys: true}); err != nil {
		t.Fatal(err)
	}
	reopened.index += 10
	if jobs := reopened.fireTen("shop_tick"); jobs != 3 || reopened.m.Key("shop") != nil {
		t.Errorf("%d jobs after the restore", jobs)
	}

	cluster.team("shop", &logv1.KeyQuota{MaxJobs: 5})
	if jobs := cluster.fireTen("shop_tick"); jobs != 5 {
		t.Errorf("%d jobs under a new key of the same name", jobs)
	}
}

func TestRevocationListsAHundredSchedules(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{})
	shop := cluster.team("shop", nil)
	for i := range 101 {
		shop.putSchedule(fmt.Sprint("shop_", i))
	}
	cluster.team("idle", nil)
	if out, idle := cluster.revoke("shop"), cluster.revoke("idle"); len(out.GetSchedules()) != 100 || out.GetScheduleCount() != 101 || len(idle.GetSchedules()) > 0 {
		t.Errorf("%d of %d schedules are listed, and %v for a key without any", len(out.GetSchedules()), out.GetScheduleCount(), idle)
	}
}
