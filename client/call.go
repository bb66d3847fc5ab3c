package fairlane

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// attemptLimit of one attempt of an ordinary call. A follower holds a call for up to 5 s while there is no leader.
	attemptLimit = 7 * time.Second
	// The pause between rounds over all nodes doubles from the first to the most; each is drawn from its upper half.
	pauseFirst = 25 * time.Millisecond
	pauseMost  = time.Second
)

// call is one request on its way to an answer, over as many attempts and nodes as it takes. One goroutine uses it.
type call struct {
	client *Client
	limit  time.Duration // of one attempt
	// harmless: whether the call took place is of no interest once nobody waits for its answer (reads, registrations).
	harmless bool
	// interrupt, when closed, ends the attempt under way; the request is then built anew with interrupted = true. Nil: the call does
	// not wait on the server for long.
	interrupt <-chan struct{}

	// failed is told of each attempt that was not answered; nil: nobody is.
	failed func(*Error)

	// first is when the first attempt was sent that may have taken place.
	first instant
	// unknown: an attempt was sent of which nobody can say what it did. It never becomes false again.
	unknown     bool
	interrupted bool
	keyAgain    bool // the key had ended; the call was sent once more
	tries       int
	// mismatches in a row: nodes that cannot be talked to in this way.
	mismatches int
	pause      time.Duration
}

// service is a method of a node.
type service[Req, Res any] func(*node, context.Context, *Req) (*Res, error)

// do sends the request until an answer arrives, a refusal is final, or ctx ends. build is called for each attempt.
func do[Req, Res any](ctx context.Context, k *call, method service[Req, Res], build func(interrupted bool) *Req) (*Res, error) {
	var last error
	var series failing
	for {
		if ctx.Err() != nil {
			return nil, k.gaveUp(ctx, last)
		}
		target, _ := k.client.nodes.pick()
		key := k.client.keys.Key()
		if !k.unknown {
			k.first = k.client.clock.now()
		}
		res, err := attempt(ctx, k, target, method, build(k.interrupted))
		if err == nil && isTruncated(res) {
			err = errTruncated
		}
		if err == nil {
			k.client.reached()
			return res, nil
		}
		e := fromWire(err)
		if e.Reason != "" && !e.isMismatch() {
			k.client.nodes.met.Store(true)
		}
		if keyRefusal(e) != nil && k.client.keys.Renewed(key) {
			continue
		}
		if e.Reason == ErrKeyEnded && k.interrupt != nil && !k.keyAgain {
			k.keyAgain = true // what waits also ends when the rights of its key change
			continue
		}
		switch e.judge() {
		case verdictFinal:
			return nil, k.refused(e)
		case verdictUnknown:
			k.unknown = true
		}
		if k.mismatches++; !e.isMismatch() {
			k.mismatches = 0
		}
		// No node can be talked to in this way, now or later. But where nodes have answered before, something stands in front of
		// them for a while, such as the error page of a proxy.
		if _, count := k.client.nodes.pick(); k.mismatches >= count && !k.client.nodes.met.Load() {
			return nil, k.refused(e)
		}
		// An attempt that the deadline cut short must not hide a proxy's error, which has the cause.
		if !errors.Is(err, context.DeadlineExceeded) || !errors.As(last, new(*endpoint.GatewayError)) {
			last = e
		}
		if k.failed != nil {
			k.failed(e)
		}
		if ctx.Err() == nil {
			k.client.failed(&series, e)
		}
		if !k.wait(ctx, target, e) {
			return nil, k.gaveUp(ctx, last)
		}
	}
}

var errTruncated = errors.New("fairlane: the response is incomplete")

// isTruncated reports that a response lacks what it always has. If a proxy ends responses by closing
// the connection, one that was cut off between two fields still decodes.
func isTruncated(res any) bool {
	switch res := res.(type) {
	case *fairlanev1.EnqueueManyResponse:
		return len(res.GetResults()) == 0
	case *fairlanev1.GetResponse:
		return res.GetJob() == nil
	case *fairlanev1.CancelResponse:
		return res.GetState() == fairlanev1.JobState_JOB_STATE_UNSPECIFIED
	case *fairlanev1.OpenSessionResponse:
		return res.GetSession() == 0
	case *fairlanev1.RegisterResponse:
		return res.GetSession() == 0 || len(res.GetLanes()) == 0
	case *fairlanev1.EnqueueResponse:
		return res.GetId() == 0
	case *fairlanev1.EnqueueChildrenResponse:
		return len(res.GetIds()) == 0 && res.GetError() == nil
	case *fairlanev1.SignalJobResponse:
		return res.GetId() == 0
	case *fairlanev1.RetryResponse:
		return res.GetId() == 0 && res.GetRepair() == nil // a dry run has no ID
	}
	return false
}

// attempt sends the request once.
func attempt[Req, Res any](ctx context.Context, k *call, target *node, method service[Req, Res], req *Req) (*Res, error) {
	limit := k.limit
	if k.interrupted {
		limit = min(limit, attemptLimit) // it does not wait on the server any more
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer k.client.nodes.untrack(k.client.nodes.track(target, cancel))
	if k.interrupt == nil || k.interrupted {
		return method(target, ctx, req)
	}
	silent := k.client.nodes.silence(target)
	over := make(chan struct{})
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-k.interrupt:
			cancel()
		case <-silent:
			cancel()
		case <-over:
		}
	}()
	res, err := method(target, ctx, req)
	close(over)
	<-watched
	select {
	case <-k.interrupt:
		k.interrupted = true
	default:
	}
	return res, err
}

// refused is the error of a call after a final refusal. One that only says that the session or the number is no more does
// not tell what an earlier attempt did.
func (k *call) refused(e *Error) error {
	if !k.unknown || k.harmless {
		return e
	}
	switch e.Reason {
	case ErrTooOld, ErrSessionEnded, ErrSessionReplaced, "INTERNAL":
		return unknownOutcome(e)
	}
	// The node of an earlier attempt may know the call, or have no proxy in front of it.
	if keyRefusal(e) != nil || e.status == connect.CodeUnimplemented || e.Reason == ErrTooLarge && e.isMismatch() {
		return unknownOutcome(e)
	}
	return e
}

// gaveUp is the error of a call whose context ended.
func (k *call) gaveUp(ctx context.Context, last error) error {
	err := gaveUp(ctx, last)
	if k.unknown && !k.harmless {
		return unknownOutcome(err)
	}
	return err
}

// wait prepares the next attempt: it moves on from a node that did not serve, at once while there are others, and pauses after
// each round over all of them. It reports whether ctx still lives.
func (k *call) wait(ctx context.Context, target *node, e *Error) bool {
	k.tries++
	_, count := k.client.nodes.pick()
	var pause time.Duration
	switch {
	case e.isOverload():
		// The leader is known and at work; the other nodes would ask the same one. And a limit of calls is not got round.
		pause = e.RetryAfter + jitter(k.nextPause())
	case k.interrupted && e.Reason == "" && k.tries == 1:
		// We ended this attempt ourselves; or the node is gone, which the next attempt finds out.
		pause = jitter(pauseFirst)
	default:
		k.client.nodes.leave(target, e.leader())
		if k.tries%count == 0 {
			pause = max(e.RetryAfter, jitter(k.nextPause()))
		}
	}
	return sleep(ctx, pause)
}

// isOverload reports that the cluster is reachable, and asks for a pause.
func (e *Error) isOverload() bool {
	return e.Reason == ErrBusy || e.Reason == ErrTooManyOpen || e.Reason == ErrTooManyCalls
}

// nextPause doubles up to the most.
func (k *call) nextPause() time.Duration {
	k.pause = min(max(2*k.pause, pauseFirst), pauseMost)
	return k.pause
}

// jitter draws from the upper half of d, so that many clients do not come back at the same moment.
func jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return d/2 + rand.N(d/2+1)
}

// sleep waits for d, or until ctx ends; it reports whether ctx still lives.
func sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
