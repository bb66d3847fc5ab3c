package auth

import (
	"context"
	"strings"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// admission is the right of a class of callers to call without an API key. The zero value refuses
// them.
type admission struct {
	life context.Context // nil while they are refused
	end  context.CancelCauseFunc
}

// set admits the class, or refuses it and ends its streams with cause.
func (a *admission) set(admitted bool, cause error) {
	switch {
	case admitted && a.life == nil:
		a.life, a.end = context.WithCancelCause(context.Background())
	case !admitted && a.life != nil:
		a.end(cause)
		*a = admission{}
	}
}

// isBareCertificate reports whether a caller has only a client, worker or viewer certificate.
func isBareCertificate(c *access.Caller) bool {
	return strings.HasPrefix(c.Name, fsm.CertificatePrefix) && c.Roles&access.Operators == 0
}

func isAnonymous(c *access.Caller) bool { return c.Trusted && c.Name == "" }

// admitWithoutKey refuses a caller that needs an API key. Otherwise it returns the caller, with a
// life that ends if it comes to need one.
func (k *Keyring) admitWithoutKey(c *access.Caller) (*access.Caller, *connect.Error) {
	var class *admission
	switch {
	case isAnonymous(c):
		class = &k.ring.anonymous
	case isBareCertificate(c):
		class = &k.ring.certificates
	default:
		return c, nil
	}
	k.ring.mu.RLock()
	life := class.life
	k.ring.mu.RUnlock()
	if life == nil {
		return nil, noKey(c)
	}
	admitted := *c
	admitted.Life = life
	return &admitted, nil
}

func noKey(c *access.Caller) *connect.Error {
	if name, found := strings.CutPrefix(c.Name, fsm.CertificatePrefix); found {
		return rpcerr.New(rpcerr.NoKey, "certificate", rpcerr.Shorten(name))
	}
	return rpcerr.New(rpcerr.NoKey)
}

// lockout is why the life of a caller without an API key has ended.
type lockout struct{ keys *Keyring }

func (lockout) Error() string { return "the cluster now requires an API key" }

// refusal is retryable if the settings that caused it may be outdated: a node that catches up passes
// through earlier ones, and clients do not retry NO_KEY.
func (l lockout) refusal(c *access.Caller) *connect.Error {
	if _, err := l.keys.admitWithoutKey(c); err != nil && l.keys.state.CaughtUp() {
		return err
	}
	return rpcerr.New(rpcerr.NotLeader, "node_id", l.keys.node)
}
