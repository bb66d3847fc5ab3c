package rpc

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/logonce"
)

// awaitsRestore is Node.AwaitsRestore for the guard. Once it is false it stays false, and the
// keyring has the restored keys.
func (s *server) awaitsRestore() bool {
	if s.serving.Load() {
		return false
	}
	if s.node.AwaitsRestore() {
		return true
	}
	s.keys.Change(nil, true) // the state is replaced a moment before the keyring is told
	s.serving.Store(true)
	return false
}

// servedBeforeRestore reports whether a path is needed to manage a cluster that waits for a restore.
func servedBeforeRestore(path string) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(path, "/fairlane.v1."), "/")
	return slices.Contains([]string{"ClusterService", "KeyService", "LeaderService"}, service) ||
		slices.Contains([]string{"/v1/snapshot", "/v1/session", "/metrics"}, path)
}

// reportAwait logs that the cluster waits for a restore, until it no longer does or ctx ends.
func (s *server) reportAwait(ctx context.Context) {
	repeats, reported := logonce.New(s.log, time.Minute), false
	for s.awaitsRestore() {
		if id, _ := s.node.Cluster(); id != "" && repeats.IsNew("waiting") {
			reported = true
			s.log.Warn("this new cluster refuses clients until a backup is restored: run fairlane snapshot restore, or restart every node without --await-restore")
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
	if reported {
		s.log.Warn("the cluster no longer waits for a restore, and serves clients")
	}
}
