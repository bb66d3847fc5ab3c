package e2e

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

const autoShrink = "FAIRLANE_AUTO_SHRINK=true"

func awaitMembers(ctx context.Context, t *testing.T, cluster *harness.Cluster, members, voters int) {
	t.Helper()
	await(ctx, t, "the membership changes", func() bool {
		all, voting := memberIDs(ctx, t, cluster)
		return len(all) == members && len(voting) == voters
	})
}

// Three of five nodes get SIGTERM together, with and without the leader among them. Two release
// their votes, so the remaining two are a majority.
func TestStoppingNodesReleaseTheirVotes(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := harness.Start(t, harness.Options{Nodes: 5, Env: []string{autoShrink, "FAIRLANE_DEAD_AFTER=1h"}})
	ctx, cancel := context.WithTimeout(t.Context(), formingTime)
	defer cancel()
	founders, _ := memberIDs(ctx, t, cluster)
	for _, leader := range []int{0, 4} {
		if err := cluster.MakeLeader(ctx, cluster.Nodes[leader]); err != nil {
			t.Fatal(err)
		}
		var stopping sync.WaitGroup
		for _, n := range cluster.Nodes[2:] {
			stopping.Go(func() {
				if err := n.Stop(time.Minute); err != nil {
					t.Error(err)
				}
			})
		}
		stopping.Wait()
		awaitMembers(ctx, t, cluster, 5, 3)
		cluster.CheckDigests(t)
		startAll(t, cluster.Nodes[2:]...)
		awaitMembers(ctx, t, cluster, 5, 5)
	}
	if _, voters := memberIDs(ctx, t, cluster); !slices.Equal(voters, founders) {
		t.Errorf("the voters %v returned as %v", founders, voters)
	}
}

func TestDeadNodesAreRemovedDownToThreeVoters(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const dead = 8 * time.Second
	cluster := harness.Start(t, harness.Options{Nodes: 4, Plain: true, Env: []string{autoShrink, "FAIRLANE_DEAD_AFTER=" + dead.String()}})
	ctx, cancel := context.WithTimeout(t.Context(), formingTime)
	defer cancel()
	n := cluster.Nodes[3]
	n.Enter = append(n.JoinAll(), "--rejoin")
	for range 2 {
		n.Kill()
		awaitMembers(ctx, t, cluster, 3, 3)
		startAll(t, n)
		if status, err := n.WaitExit(ctx); status != exitRemoved {
			t.Fatalf("the removed node exited with status %d, %v", status, err)
		}
		startAll(t, n)
		awaitMembers(ctx, t, cluster, 4, 4)
	}
	if copies, _ := filepath.Glob(filepath.Join(n.Dir, "data", "removed-*")); len(copies) != 1 {
		t.Errorf("the data directory holds the copies %v, want only the newest", copies)
	}

	// One of the last three voters stays a member, however long it is gone.
	if err := n.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	cluster.Nodes[2].Kill()
	if err := sleep(ctx, dead+3*time.Second); err != nil {
		t.Fatal(err)
	}
	awaitMembers(ctx, t, cluster, 3, 3)
}
