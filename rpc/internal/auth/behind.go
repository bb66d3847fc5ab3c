package auth

import (
	"net/http"
	"time"

	"connectrpc.com/connect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// awaitKeys holds a request whose key this node would refuse or ignore before it has caught up. Its
// keys and its auth mode may both be out of date: an empty node has no keys and assumes that auth
// is off. The error is retryable. Requests that the local state permits are not held, so they work
// without a leader.
func (g *Guard) awaitKeys(r *http.Request, from *origin, need Right) *connect.Error {
	if from.socket != nil || g.Keys.state.CaughtUp() {
		return nil
	}
	keys := g.Keys.ring
	p, presented := g.presented(r, from, keys)
	switch {
	case !presented:
		return nil
	case p != nil && !p.over(time.Now().UnixMilli()) && g.permits(&p.caller, need):
		return nil
	case p == nil && need.Diagnostic && keys.mode() == logv1.Auth_AUTH_OFF && g.permits(stranger, need):
		return nil
	}
	err := g.Keys.seek(r.Context(), true)
	if err != nil && err.Code() == connect.CodeDeadlineExceeded { // ours, and clients do not retry it
		return rpcerr.New(rpcerr.NotLeader, "node_id", g.Node)
	}
	return err
}

// presented reports whether a request relies on a key, and returns its proof if keys has one.
func (g *Guard) presented(r *http.Request, from *origin, keys *ring) (*proof, bool) {
	shown, name := certified(g.Certs, from.tlsOf(r))
	if from.inside || shown != nil && shown.Roles == access.Node {
		name = ReadCaller(r.Header.Get(CallerHeader)).Name
		return keys.ofName(name), isKeyName(name)
	}
	secret, found := shownSecret(r.Header)
	if !found {
		secret, found = g.sessionOf(r)
	}
	if hash, why := HashOf(secret); why == "" {
		p, _ := keys.ofSecret(hash)
		return p, true
	}
	if name != "" {
		return keys.ofName(name), true
	}
	if !found { // The name of the session cookie depends on the cluster ID, which may be unknown.
		for _, cookie := range r.Cookies() {
			if access.IsSecret(cookie.Value) {
				return nil, true
			}
		}
	}
	return nil, false
}
