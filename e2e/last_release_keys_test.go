package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestLastReleaseWithAPrefix: the CLI and the worker of the last release work with keys that have a
// prefix and quotas, of which they know nothing, and `key set` does not drop them.
func TestLastReleaseWithAPrefix(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 1})
	old := example{t, cluster, buildFormer(t, format7Release)}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	shop := secretOf(ctx, t, cluster, &fairlanev1.Key{Name: "shop", Roles: roles(asClient, asWorker), Prefix: "shop_", Quota: &fairlanev1.KeyQuota{MaxJobs: 5}})
	old.run(ctx, harness.Secret(harness.RoleAdmin), "key", "set", "shop", "--description", "changed")
	as, hangUp := cluster.As(shop)
	defer hangUp()
	me, err := as.At(cluster.Nodes[0]).Keys.WhoAmI(ctx, &fairlanev1.WhoAmIRequest{})
	if key := me.GetKey(); err != nil || key.GetDescription() != "changed" || key.GetPrefix() != "shop_" || key.GetQuota().GetMaxJobs() != 5 {
		t.Errorf("after key set: %v, %v", key, err)
	}

	foreign := enqueueOnce(ctx, t, cluster, "foreign")
	old.start(ctx, shop, "work", "--worker-name", "shop_old", "--lanes", "*:1", "--", "cat")
	if out := old.run(ctx, shop, "enqueue", "echo", `"hello"`, "--queue", "shop_q", "--wait"); !strings.Contains(out, "hello") {
		t.Errorf("the job of the old worker: %s", out)
	}
	if job, err := cluster.Get(ctx, foreign); err != nil || job.GetState() != fairlanev1.JobState_JOB_STATE_PENDING {
		t.Errorf("a job outside the prefix: %v, %v", job, err)
	}
}

// TestPrefixDuringAnUpgrade: until every node is upgraded, no key is stored without its prefix,
// whichever release leads, and an upgraded leader already keeps a key to its queues.
func TestPrefixDuringAnUpgrade(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Binary: buildFormer(t, format7Release)})
	binary, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	cli, admin := example{t, cluster, binary}, harness.Secret(harness.RoleAdmin)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	refused := func(secret, want string, args ...string) {
		t.Helper()
		if out, err := cli.command(ctx, secret, args...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%v: %v, want %s: %s", args, err, want, out)
		}
	}
	create := []string{"key", "create", "shop", "--role", "client", "--prefix", "shop_"}
	refused(admin, "older release", create...)

	node := cluster.Nodes[0]
	if err := node.Stop(15 * time.Second); err != nil {
		t.Fatal(err)
	}
	node.Binary = ""
	if err := cluster.Restart(ctx, node); err != nil {
		t.Fatal(err)
	}
	makeLeader(ctx, t, cluster, node)
	refused(admin, "CLUSTER_TOO_OLD", create...)
	refused(admin, "UNKNOWN_KEY", "key", "get", "shop")
	// Nor is a spec stored that the old nodes could not read as leaders.
	refused(admin, "CLUSTER_TOO_OLD", "schedule", "put", "monthly", "--spec", "0 12 * * sun#2", "--kind", "k", "--dry-run")
	operator, hangUp := cluster.As(admin)
	defer hangUp()
	monthly := &fairlanev1.Schedule{Name: "monthly", Spec: "0 12 * * sun#2", Job: &fairlanev1.NewJob{Kind: "k"}}
	_, err = operator.At(node).Schedules.PutSchedule(ctx, &fairlanev1.PutScheduleRequest{Schedule: monthly})
	if err == nil || !strings.Contains(err.Error(), "needs format version 8") {
		t.Errorf("a new cron form during the upgrade: %v", err)
	}

	shop := secretOf(ctx, t, cluster, &fairlanev1.Key{Name: "shop", Roles: roles(asClient), Users: []string{"*"}, Queues: []string{"shop"}})
	id := cli.run(ctx, admin, "enqueue", "page", "--queue", "wiki")
	cli.run(ctx, admin, "schedule", "put", "nightly", "--spec", "@yearly", "--kind", "reindex", "--queue", "wiki")
	refused(shop, "NOT_YOURS", "job", "cancel", id)
	refused(shop, "NOT_YOURS", "schedule", "pause", "nightly")
	refused(shop, "NOT_YOURS", "schedule", "put", "nightly", "--spec", "@daily", "--kind", "k", "--queue", "shop")
}
