package auth

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// The calls of a key that one node takes in a second, unless the key says otherwise: far more than programs make that wait for answers. Operators and admins
// have no limit.
const (
	usualWorkerCalls = 5000
	usualClientCalls = 2000
	usualViewerCalls = 500
)

const (
	// burstSeconds of its calls may come at once.
	burstSeconds = 2
	// bytesPerCall: a large request counts as so many calls.
	bytesPerCall = 8 << 10
	// holdCall beyond the rate so long at most, and so many calls of a key at the same time; then they are refused.
	holdCall    = 250 * time.Millisecond
	maxHeld     = 256
	leastRetry  = 100 * time.Millisecond
	mostRetry   = 10 * time.Second
	noCallLimit = -1
	// maxAtOnce calls of a key are worked on by a node, the leader counts those that others pass on too; the next ones wait for their turn. It costs a program
	// little, since calls share the entries of the log, but a flood can't take the processors from everybody else.
	maxAtOnce = 32
	// maxInTurn calls of a key wait for that.
	maxInTurn = 4096
)

// KeyUse is what a node remembers of the use of a key. All its secrets share it.
type KeyUse struct {
	lastMs  atomic.Int64
	toldMs  atomic.Int64 // lastMs as the leader knows it
	limiter atomic.Pointer[rate.Limiter]
	held    atomic.Int32
	atOnce  chan struct{} // has room for maxAtOnce
	inTurn  atomic.Int32
}

func newKeyUse() *KeyUse { return &KeyUse{atOnce: make(chan struct{}, maxAtOnce)} }

// callsPerSecond that a key may make at one node.
func callsPerSecond(key *logv1.ApiKey) int64 {
	if n := key.GetCallsPerSecond(); n != 0 {
		return n
	}
	most := int64(usualViewerCalls)
	for _, role := range key.GetRoles() {
		switch role {
		case logv1.Role_ROLE_OPERATOR, logv1.Role_ROLE_ADMIN:
			return noCallLimit
		case logv1.Role_ROLE_WORKER:
			most = max(most, usualWorkerCalls)
		case logv1.Role_ROLE_CLIENT:
			most = max(most, usualClientCalls)
		}
	}
	return most
}

// limit the calls of a key as it is now.
func (u *KeyUse) limit(key *logv1.ApiKey) {
	n := callsPerSecond(key)
	switch before := u.limiter.Load(); {
	case n == noCallLimit:
		u.limiter.Store(nil)
	case before == nil || before.Limit() != rate.Limit(n):
		u.limiter.Store(rate.NewLimiter(rate.Limit(n), int(min(n, 1<<30))*burstSeconds))
	}
}

// take a call with a body of so many bytes. What comes too fast waits a little, so that a program which waits for answers slows down by itself. What comes much
// too fast is refused after that.
func (u *KeyUse) take(ctx context.Context, node, name string, bytes int64) *connect.Error {
	now := time.Now()
	u.lastMs.Store(now.UnixMilli())
	limiter := u.limiter.Load()
	if limiter == nil {
		return nil
	}
	calls := min(1+int(max(0, bytes)/bytesPerCall), limiter.Burst())
	wait := time.Duration((float64(calls) - limiter.TokensAt(now)) / float64(limiter.Limit()) * float64(time.Second))
	if wait <= holdCall { // nothing is reserved for a call that is refused: else a flood would leave its key nothing
		pause(ctx, limiter.ReserveN(now, calls).DelayFrom(now))
		return nil
	}
	if u.held.Add(1) <= maxHeld {
		pause(ctx, holdCall)
	}
	u.held.Add(-1)
	return u.tooMany(node, name, limiter, wait)
}

func (u *KeyUse) tooMany(node, name string, limiter *rate.Limiter, wait time.Duration) *connect.Error {
	retry := min(max(wait, leastRetry), mostRetry)
	return rpcerr.After(rpcerr.TooManyCalls, retry, "key", name, "most", strconv.FormatFloat(float64(limiter.Limit()), 'f', 0, 64),
		"node_id", node, "retry_ms", strconv.FormatInt(retry.Milliseconds(), 10))
}

// enter returns when it is a call's turn; call leave at its end. It is for calls that don't wait for anything but the log.
func (u *KeyUse) enter(ctx context.Context, node, name string) (leave func(), err *connect.Error) {
	limiter := u.limiter.Load()
	if limiter == nil {
		return func() {}, nil
	}
	select {
	case u.atOnce <- struct{}{}:
		return u.leave, nil
	default:
	}
	defer u.inTurn.Add(-1)
	if u.inTurn.Add(1) > maxInTurn {
		return nil, u.tooMany(node, name, limiter, time.Second)
	}
	select {
	case u.atOnce <- struct{}{}:
		return u.leave, nil
	case <-ctx.Done():
		return nil, connect.NewError(connect.CodeCanceled, ctx.Err())
	}
}

func (u *KeyUse) leave() { <-u.atOnce }

// Spend so many calls that came together on a stream. It refuses nothing: the stream is read on when they are paid for.
func (u *KeyUse) Spend(ctx context.Context, calls int) {
	now := time.Now()
	u.lastMs.Store(now.UnixMilli())
	if limiter := u.limiter.Load(); limiter != nil {
		pause(ctx, limiter.ReserveN(now, min(calls, limiter.Burst())).DelayFrom(now))
	}
}

func pause(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
