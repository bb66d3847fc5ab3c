package rpc

import (
	"context"
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
)

const releaseVotePause = 50 * time.Millisecond

// ReleaseVote asks the leader to demote a node that is about to stop, if the cluster can spare its
// vote; see cluster.Config.AutoShrink. It retries until ctx ends. The node must still be served.
func ReleaseVote(ctx context.Context, node *cluster.Node) error {
	if !node.PrepareToStop() {
		return nil
	}
	client, closeClient := insideClient(node, joinTime)
	defer closeClient()
	request := joinRequest(node)
	request.Stopping = true
	retry := time.NewTicker(releaseVotePause)
	defer retry.Stop()
	for {
		err := cluster.ErrNotLeader
		for _, member := range node.Status().Members {
			if member.Leader {
				_, err = dial(client, "http://"+member.RaftAddress).Join(ctx, request)
			}
		}
		if err == nil {
			return nil
		}
		select {
		case <-retry.C:
		case <-ctx.Done():
			return fmt.Errorf("no leader confirmed the demotion: %w", err)
		}
	}
}
