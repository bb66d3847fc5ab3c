package e2e

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// letInByKey takes an upgraded cluster from `auth` off over warn to on, while programs of the former version work, and kills the leader after that. Those with a
// key in their addresses go on as if nothing had happened. Those without are listed, and then refused.
func letInByKey(ctx context.Context, t *testing.T, load *upgradeLoad, former string) {
	t.Helper()
	cluster := load.cluster
	secret := secretOf(ctx, t, cluster, &fairlanev1.Key{Name: "old", Roles: roles(asClient, asWorker), Users: []string{"*"}})
	var addresses []string
	for _, address := range cluster.Addresses() {
		addresses = append(addresses, "http://old:"+secret+"@"+address)
	}
	known := formerProgram{t: t, binary: former, endpoints: strings.Join(addresses, ",")}
	unknown := formerProgram{t: t, binary: former, endpoints: cluster.Nodes[0].API}
	drain := known.work(ctx, "old:2", "--", "true")
	var ids []string
	enqueue := func() {
		for range 3 {
			ids = append(ids, strings.Fields(known.run(ctx, "enqueue", "k", "--queue", "old", "--user", "ana"))[0])
		}
	}
	enqueue()

	if err := cluster.SetAuth(ctx, fairlanev1.Auth_AUTH_WARN); err != nil {
		t.Fatal(err)
	}
	unknown.run(ctx, "queue", "list")
	enqueue()
	admin := secretOf(ctx, t, cluster, &fairlanev1.Key{Name: "tests", Roles: roles(fairlanev1.Role_ROLE_ADMIN), CallsPerSecond: -1})
	await(ctx, t, "the program without a key is listed", func() bool {
		var list *fairlanev1.ListKeylessResponse
		as, hangUp := cluster.As(admin)
		defer hangUp()
		err := as.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
			list, err = api.Keys.ListKeyless(ctx, &fairlanev1.ListKeylessRequest{})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, caller := range list.GetCallers() {
			if caller.GetHost() == "127.0.0.1" && strings.HasPrefix(caller.GetProgram(), "connect-go/") && caller.GetCalls() > 0 && caller.GetMethod() != "" {
				return true
			}
		}
		return false
	})

	load.useKey(admin)
	if err := cluster.SetAuth(ctx, fairlanev1.Auth_AUTH_ON); err != nil {
		t.Fatal(err)
	}
	if out, err := unknown.command(ctx, "queue", "list").CombinedOutput(); err == nil || !strings.Contains(string(out), "fairlane key create") {
		t.Errorf("a program without a key is told: %s (%v)", out, err)
	}
	enqueue()
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	enqueue()
	if err := cluster.Restart(ctx, leader); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		known.run(ctx, "job", "wait", id)
		number, _ := strconv.ParseUint(id, 10, 64)
		if job, err := cluster.Get(ctx, number); err != nil || job.GetState() != fairlanev1.JobState_JOB_STATE_SUCCEEDED || job.GetCharged() > 0 {
			t.Errorf("job %s: %v, %d attempts charged: %v", id, job.GetState(), job.GetCharged(), err)
		}
	}
	drain()
}
