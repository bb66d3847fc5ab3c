package auth

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// stateStub is an empty state. Tests put keys directly into the ring.
type stateStub struct{ caughtUp, cutOff bool }

func (stateStub) View(func(*fsm.Machine))               {}
func (stateStub) CertificatesNeedKey(*fsm.Machine) bool { return false }
func (stateStub) Auth(*fsm.Machine) logv1.Auth          { return logv1.Auth_AUTH_OFF }
func (s stateStub) KeysAreCurrent() bool                { return s.caughtUp && !s.cutOff }
func (s stateStub) CaughtUp() bool                      { return s.caughtUp }

func TestKeysAtANodeThatIsBehind(t *testing.T) {
	secret := access.NewSecret()
	bearer := http.Header{"Authorization": {"Bearer " + secret}}
	worker, viewer := workerProof(0), &proof{caller: access.Caller{Name: "w", Roles: access.Viewer}}
	const keyless, retry = "keyless", string(rpcerr.NoLeader)
	for _, c := range []struct {
		name                         string
		header                       http.Header
		local, leader                *proof // without leader, catching up fails
		caughtUp, inside, diagnostic bool
		slow, cutOff, on             bool
		want                         string
	}{
		{name: "unknown key", header: bearer, want: retry},
		{name: "unknown key that the leader has", header: bearer, leader: worker, want: "w"},
		{name: "session of an unknown cluster", header: http.Header{"Cookie": {"other=" + secret}}, want: retry},
		{name: "key that was extended", header: bearer, local: workerProof(1), leader: worker, want: "w"},
		{name: "key that gained a role", header: bearer, local: viewer, leader: worker, want: "w"},
		{name: "key that may have gained a role", header: bearer, local: viewer, want: retry},
		{name: "forwarded key", header: http.Header{CallerHeader: {WriteCaller(&worker.caller)}}, inside: true, local: viewer, want: retry},
		{name: "catching up takes long", header: bearer, slow: true, want: string(rpcerr.NotLeader)},
		{name: "known key", header: bearer, local: worker, want: "w"},
		{name: "no key", header: http.Header{}, want: keyless},
		{name: "token of a proxy", header: http.Header{"Authorization": {"Bearer abc"}}, want: keyless},
		{name: "diagnostics", header: bearer, diagnostic: true, want: keyless},
		{name: "key that may have been extended elsewhere", header: bearer, local: workerProof(1), caughtUp: true, cutOff: true, want: retry},
		{name: "key that may have gained a role elsewhere", header: bearer, local: viewer, caughtUp: true, cutOff: true, want: retry},
		{name: "known key without a leader", header: bearer, local: worker, caughtUp: true, cutOff: true, want: "w"},
		{name: "auth may be off by now", header: http.Header{}, on: true, want: string(rpcerr.NotLeader)},
		{name: "diagnostics ask for a key", header: http.Header{}, on: true, diagnostic: true, want: string(rpcerr.NoKey)},
		{name: "auth is really on", header: http.Header{}, on: true, caughtUp: true, want: string(rpcerr.NoKey)},
		{name: "auth is really off", header: bearer, caughtUp: true, want: keyless},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := &Guard{Node: "n", Cookie: func() string { return "session" }}
			hold := func(p *proof) {
				r := g.Keys.ring
				r.auth = logv1.Auth_AUTH_OFF
				r.require(c.on, false, nil)
				if p != nil {
					r.bySecret, r.byName = map[Digest]*proof{access.Hash(secret): p}, map[string]heldKey{"w": {own: p}}
				}
			}
			g.Keys = NewKeyring(t.Context(), "n", stateStub{c.caughtUp, c.cutOff}, func(context.Context) error {
				if c.slow {
					return context.DeadlineExceeded
				}
				if c.leader == nil {
					return rpcerr.New(rpcerr.NoLeader, "waited_ms", "0", "node_id", "n")
				}
				hold(c.leader)
				return nil
			})
			g.Keys.pace = rate.NewLimiter(rate.Inf, 0) // never has a token, as after a burst of lookups
			hold(c.local)
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
			r.Header = c.header.Clone()
			need := Right{Roles: access.Workers, Diagnostic: c.diagnostic}
			caller, _, err := g.identify(r, &origin{inside: c.inside}, need)
			if got := outcome(g, caller, need, err); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

// A node that replays its log also replays changes to keys that have since been undone.
func TestStreamEndsForGoodOnlyAtACurrentNode(t *testing.T) {
	for caughtUp, want := range map[bool]rpcerr.Reason{false: rpcerr.NotLeader, true: rpcerr.KeyEnded} {
		keys := NewKeyring(t.Context(), "n", stateStub{caughtUp: caughtUp}, nil).ring
		keys.update(logv1.Auth_AUTH_ON, map[string]*logv1.ApiKey{"w": {Name: "w"}}, 0)
		caller := &keys.ofName("w").caller
		keys.update(logv1.Auth_AUTH_ON, map[string]*logv1.ApiKey{"w": nil}, 0)
		if err := Ended(caller); !isReason(err, want) {
			t.Errorf("caught up %v: got %v, want %s", caughtUp, err, want)
		}
	}
}

func workerProof(expiresMs int64) *proof {
	return &proof{caller: access.Caller{Name: "w", Roles: access.Worker}, expiresMs: expiresMs}
}

// outcome is the reason of a refusal, or the name under which the request is served.
func outcome(g *Guard, caller *access.Caller, need Right, err *connect.Error) string {
	switch {
	case err != nil:
		reason, _, _ := rpcerr.ReasonOf(err)
		return string(reason)
	case !g.permits(caller, need):
		return string(rpcerr.NotPermitted)
	case isAnonymous(caller):
		return "keyless"
	}
	return caller.Name
}
