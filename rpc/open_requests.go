package rpc

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/internal/headroom"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// maxWorkerStreams is what API keys share. It equals the number of claims that can wait on the
// leader, and an idle worker needs at least one.
const maxWorkerStreams = 131_072

// openRequests counts this node's streams and long polls by API key.
type openRequests struct {
	watches, workerStreams, leaderWaits, awaitedJobs headroom.Table
}

func newOpenRequests(watches, workerStreams, leaderWaits int) *openRequests {
	return &openRequests{
		watches:       headroom.Table{Name: "open watches", Limit: watches},
		workerStreams: headroom.Table{Name: "worker streams", Limit: workerStreams},
		leaderWaits:   headroom.Table{Name: "WaitLeader long polls", Limit: leaderWaits},
		awaitedJobs:   headroom.Table{Name: "awaited jobs", Limit: events.MaxAwaitedJobs},
	}
}

// tableOf returns the table of a method that can wait. A new one counts as a watch. It returns nil
// for Claim, because the leader counts the claims that wait.
func (o *openRequests) tableOf(path string) *headroom.Table {
	switch path {
	case fairlanev1connect.WorkerServiceClaimProcedure:
		return nil
	case fairlanev1connect.WorkerServiceWorkProcedure, fairlanev1connect.WorkerServiceWatchClaimsProcedure:
		return &o.workerStreams
	case fairlanev1connect.LeaderServiceWaitLeaderProcedure:
		return &o.leaderWaits
	}
	return &o.watches
}

// keepHeadroom refuses a request whose API key holds too many connections, or too many requests like it.
func (s *server) keepHeadroom(front *gate.Gate, next http.Handler) http.Handler {
	tables := make(map[string]*headroom.Table)
	for path, method := range methods() {
		if method.Waits {
			tables[path] = s.open.tableOf(path)
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if key := keyOf(r.Context()); key != nil && !chargeConnection(r.Context(), headroom.Of(key)) {
			w.Header().Set("Connection", "close")
			front.TurnAway(w, r, s.crowding(key.GetName(), "connections", time.Second))
			return
		}
		if table := tables[r.URL.Path]; table != nil {
			leave, err := s.enter(r.Context(), table)
			if err != nil {
				front.TurnAway(w, r, err)
				return
			}
			defer leave()
		}
		next.ServeHTTP(w, r)
	})
}

// enter counts the caller's request in a table until leave is called.
func (s *server) enter(ctx context.Context, table *headroom.Table) (leave func(), err *connect.Error) {
	key := keyOf(ctx)
	holder := headroom.Of(key)
	if !table.Enter(holder) {
		return nil, s.crowding(key.GetName(), table.Name, time.Second)
	}
	return func() { table.Leave(holder) }, nil
}

// crowding is the error for an API key that holds too much of a table.
func (s *server) crowding(key, table string, retry time.Duration) *connect.Error {
	return rpcerr.After(rpcerr.Busy, retry, "node_id", s.lead.ID(), "key", key, "table", table, "retry_ms", decimal(retry.Milliseconds()))
}

// keyOf returns the caller's API key, or nil.
func keyOf(ctx context.Context) *logv1.ApiKey {
	if c := access.From(ctx); c != nil {
		return c.Key
	}
	return nil
}
