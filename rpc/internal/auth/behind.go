package auth

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// A request without a key waits up to modeWait for this node to learn whether it needs one.
const modeWait, modePoll = time.Second, 10 * time.Millisecond

// doubt returns a retryable error if this node's keys or auth mode may be out of date.
func (k *Keyring) doubt() error {
	if k.state.KeysAreCurrent() {
		return nil
	}
	return rpcerr.New(rpcerr.NotLeader, "node_id", k.node)
}

// awaitMode is admitWithoutKey for a new request. A node that replays its log passes through earlier
// auth modes, and clients do not retry NO_KEY. Diagnostics get that error anyway, so that the
// dashboard asks for a key during an outage.
func (k *Keyring) awaitMode(ctx context.Context, c *access.Caller, need Right) (*access.Caller, *connect.Error) {
	if caller, err := k.admitWithoutKey(c); err == nil || need.Diagnostic {
		return caller, err
	}
	for began := time.Now(); !k.state.KeysAreCurrent(); time.Sleep(modePoll) {
		if ctx.Err() != nil || time.Since(began) >= modeWait {
			return nil, rpcerr.New(rpcerr.NotLeader, "node_id", k.node)
		}
	}
	return k.admitWithoutKey(c)
}

// awaitKeys holds a request whose key this node would refuse or ignore while it is behind or has no
// leader. Its keys and its auth mode may both be out of date: an empty node has no keys and assumes
// that auth is off. The error is retryable. Requests that the local state permits are not held, so
// they work without a leader.
func (g *Guard) awaitKeys(r *http.Request, from *origin, need Right) *connect.Error {
	if from.socket != nil || g.Keys.state.KeysAreCurrent() || need.Diagnostic && g.Keys.state.CaughtUp() {
		return nil
	}
	keys := g.Keys.ring
	p, presented := g.presented(r, from, keys)
	switch {
	case !presented:
		return nil
	case p != nil && !p.over(time.Now().UnixMilli()) && g.permits(&p.caller, need):
		return nil
	case p == nil && (need.Diagnostic || g.Keys.state.CaughtUp()) && keys.mode() == logv1.Auth_AUTH_OFF && g.permits(stranger, need):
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
