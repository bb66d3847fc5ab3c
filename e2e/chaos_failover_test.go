package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestFailoverChaos is TestChaos with the kills that are hardest for an election: when the
// followers' logs differ, during membership changes, and beside nodes of the last release.
func TestFailoverChaos(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	run := func(t *testing.T, plan chaosPlan) {
		plan.Seed, plan.Limit = testenv.Seed(t), 5*time.Minute
		runChaos(t, plan)
	}
	if !*full {
		run(t, chaosPlan{Store: harness.LogStores[0], Nodes: 5, Jobs: 100, PerSecond: 20, UnequalKills: 1, ChangeKills: 2})
		return
	}
	for name, plan := range map[string]chaosPlan{
		"unequal-logs": {Nodes: 3, UnequalKills: 25},
		"membership":   {Nodes: 5, UnequalKills: 5, ChangeKills: 20},
		"mixed-3":      {Nodes: 3, Former: 1, Kills: 8, UnequalKills: 8},
		"mixed-5":      {Nodes: 5, Former: 1, Kills: 8, UnequalKills: 8},
	} {
		t.Run(name, func(t *testing.T) {
			for _, store := range harness.LogStores {
				t.Run(store, func(t *testing.T) {
					t.Parallel()
					plan := plan
					plan.Store, plan.Jobs, plan.PerSecond = store, 2000, 100
					run(t, plan)
				})
			}
		})
	}
}

// killUnequal kills the leader while a minority of the followers lack a committed entry. Only the
// leader's own connections are cut, so these followers still take part in the election.
func (c *chaos) killUnequal(ctx context.Context, rng *rand.Rand, leader *harness.Node) error {
	followers := c.others(rng, leader)
	lagging := followers[:1+rng.IntN(len(followers)/2)]
	for i := range lagging { // One at a time, so that their logs differ from each other too.
		if err := leader.CutTo(lagging[:i+1]...); err != nil {
			return err
		}
	}
	var committed *fairlanev1.CheckpointResponse
	err := c.cluster.AnyFrom(ctx, leader.Number, 0, func(ctx context.Context, api harness.API) (err error) {
		committed, err = api.Cluster.Checkpoint(ctx, &fairlanev1.CheckpointRequest{})
		return err
	})
	if err != nil {
		return err
	}
	status, err := lagging[0].Dial().Cluster.Status(ctx, &fairlanev1.StatusRequest{})
	if err != nil {
		return err
	}
	if status.GetLastIndex() < committed.GetIndex() {
		c.unequalKills.Add(1)
		return c.kill(ctx, rng, leader)
	}
	// Another node took over in the meantime.
	if err := c.cluster.Heal(); err != nil {
		return err
	}
	if leader, _, err = c.cluster.Leader(ctx); err != nil {
		return err
	}
	return c.killUnequal(ctx, rng, leader)
}

// others returns all nodes but one, in random order.
func (c *chaos) others(rng *rand.Rand, except *harness.Node) (nodes []*harness.Node) {
	for _, i := range rng.Perm(len(c.cluster.Nodes)) {
		if c.cluster.Nodes[i] != except {
			nodes = append(nodes, c.cluster.Nodes[i])
		}
	}
	return nodes
}

// killDuringChanges demotes, promotes, removes and adds a node in turn, and kills the leader during
// each change.
func (c *chaos) killDuringChanges(ctx context.Context, rng *rand.Rand) error {
	if err := c.waitRules(ctx); err != nil {
		return err
	}
	var node *harness.Node
	var id string
	for i := range c.plan.ChangeKills {
		if err := sleep(ctx, time.Second); err != nil { // the rate limit of early elections
			return err
		}
		leader, _, err := c.cluster.Leader(ctx)
		if err == nil && i%2 == 0 {
			node = c.others(rng, leader)[0]
			id, err = c.id(ctx, node)
		}
		if err != nil {
			return err
		}
		switch i % 4 {
		case 0:
			err = c.killDuring(ctx, rng, leader, func(ctx context.Context, api harness.API) error {
				_, err := api.Cluster.DemoteNode(ctx, &fairlanev1.DemoteNodeRequest{NodeId: id})
				return err
			})
		case 1:
			err = c.killDuring(ctx, rng, leader, func(ctx context.Context, api harness.API) error {
				_, err := api.Cluster.PromoteNode(ctx, &fairlanev1.PromoteNodeRequest{NodeId: id})
				return err
			})
		case 2:
			err = c.killDuring(ctx, rng, leader, func(ctx context.Context, api harness.API) error {
				return removeNode(ctx, api, id)
			})
			if err == nil {
				err = c.ended(ctx, node, exitRemoved)
			}
		case 3:
			err = c.killDuringJoin(ctx, rng, leader, node)
		}
		if err != nil {
			return fmt.Errorf("change %d, of node %d: %w", i, node.Number, err)
		}
		c.changeKills.Add(1)
	}
	return c.cluster.WaitVoters(ctx)
}

// killDuring requests a change and kills the leader. The leader reaches only some followers, so the
// change may be committed, held by a minority, or lost. Afterwards the change is completed.
func (c *chaos) killDuring(ctx context.Context, rng *rand.Rand, leader *harness.Node, change func(context.Context, harness.API) error) error {
	followers := c.others(rng, leader)
	if err := leader.CutTo(followers[:rng.IntN(len(followers))]...); err != nil {
		return err
	}
	first := make(chan error, 1)
	go func() { first <- change(ctx, leader.Dial()) }()
	if err := sleep(ctx, time.Duration(rng.IntN(10_000))*time.Microsecond); err != nil {
		return err
	}
	if err := c.kill(ctx, rng, leader); err != nil {
		return err
	}
	if err := <-first; err != nil && harness.Reason(err) == "" {
		c.cutShort.Add(1)
	}
	// The leader refuses a change until it has seen enough healthy voters.
	for {
		err := c.cluster.Any(ctx, change)
		if err == nil {
			return nil
		}
		if expired := sleep(ctx, 100*time.Millisecond); expired != nil {
			return errors.Join(err, expired)
		}
	}
}

// killDuringJoin starts a removed node again, and kills the leader between about the time when the
// node is added and when it is promoted.
func (c *chaos) killDuringJoin(ctx context.Context, rng *rand.Rand, leader, node *harness.Node) error {
	node.Enter = append(node.JoinAll(), "--rejoin")
	if err := node.Start(); err != nil {
		return err
	}
	err := c.until(ctx, "the node to be added", func(s *fairlanev1.StatusResponse) bool { return len(s.GetMembers()) == len(c.cluster.Nodes) })
	if err != nil {
		return err
	}
	if err := sleep(ctx, time.Duration(rng.IntN(400))*time.Millisecond); err != nil {
		return err
	}
	if err := c.kill(ctx, rng, leader); err != nil {
		return err
	}
	return c.cluster.WaitVoters(ctx)
}
