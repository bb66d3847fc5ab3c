package auth

import (
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// AwaitingRestore is the retryable error of a cluster that waits for a restore.
func AwaitingRestore(node string) *connect.Error {
	return rpcerr.After(rpcerr.NoLeader, time.Second, "node_id", node, "awaiting", "restore")
}

// admit is identify, except while the cluster waits for a restore. Then it refuses clients, and
// calls no key invalid, because the key may be in the backup.
func (g *Guard) admit(r *http.Request, from *origin, need Right) (*access.Caller, *KeyUse, *connect.Error) {
	// Ask first: the restore may complete just after a key was not found.
	waiting := g.AwaitsRestore != nil && g.AwaitsRestore()
	caller, use, err := g.identify(r, from, need)
	switch {
	case !waiting:
	case !g.AwaitsRestore(): // the keys that identify used may have been replaced
		return g.identify(r, from, need)
	case need.BeforeRestore && err == nil:
	case need.BeforeRestore && isReason(err, rpcerr.NoKey): // the dashboard then asks for a key
	case err == nil, err.Code() == connect.CodeUnauthenticated:
		return nil, nil, AwaitingRestore(g.Node)
	}
	return caller, use, err
}
