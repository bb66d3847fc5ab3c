package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// recentFailover is how long a replaced leader is suspected. By then the health checks have found
// out whether it is reachable.
const recentFailover = 10 * time.Second

// leaderWaits is the state of WaitLeader. Safe for concurrent use.
type leaderWaits struct {
	// limit of open. Each wait holds a connection, and most must remain for other requests.
	limit int64
	open  atomic.Int64
	// deposed is when this node last saw another node replaced as leader; nil if it never has.
	deposed atomic.Pointer[time.Time]
}

func checkWaitLeader(r *v1.WaitLeaderRequest) error {
	var f fields
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

// waitLeader responds from this node's own knowledge, because the leader may be unresponsive.
func (s *server) waitLeader(ctx context.Context, r *v1.WaitLeaderRequest) (*v1.WaitLeaderResponse, error) {
	defer s.leaderWaits.open.Add(-1)
	if s.leaderWaits.open.Add(1) > s.leaderWaits.limit {
		return nil, s.failure(&cluster.BusyError{RetryAfter: time.Second})
	}
	timeout := time.NewTimer(waitOf(r))
	defer timeout.Stop()
	for waited := false; ; waited = true {
		changed := s.node.NextLeaderChange()
		term := s.node.Term() // read first, so that a previous leader is never paired with a later term
		id, address, known := s.node.Leader()
		response := &v1.WaitLeaderResponse{Term: r.GetTerm()}
		if known {
			response.Term, response.IsLeader = term, id == s.node.ID()
			if address != "" && !staysHere(ctx) {
				response.LeaderUrl = baseURL(address, s.peers.secure)
			}
			if term > r.GetTerm() {
				response.Failover = r.GetTerm() != 0 || waited || s.suspectsNode()
			}
			if term > r.GetTerm() || response.IsLeader {
				return response, nil
			}
		}
		select {
		case <-changed:
			s.awaitTurn(ctx, true)
		case <-timeout.C:
			return response, nil
		case <-s.node.Closing():
			return nil, s.failure(cluster.ErrShutdown)
		case <-ctx.Done():
			return nil, s.failure(ctx.Err())
		}
	}
}

// suspectsNode reports whether a client that knows no term yet may be waiting at a frozen node.
func (s *server) suspectsNode() bool {
	deposed := s.leaderWaits.deposed.Load()
	return deposed != nil && time.Since(*deposed) < recentFailover || s.node.HasUnreachableMember()
}
