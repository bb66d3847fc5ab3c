package fairlane

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// expiryPoll is the longest pause between registrations while the key's previous session lives.
// That session can also end early, when its worker shuts down.
const expiryPoll = 3 * time.Second

// admit registers the worker, and works around the two refusals that need nobody's help: a default
// name that lacks the key's prefix, and a key whose previous session has not expired yet.
func (w *Worker) admit(ctx context.Context) (*fairlanev1.RegisterResponse, error) {
	// The nonce is new: the response to an old one would be about a session that is over.
	req := &fairlanev1.RegisterRequest{
		Name: w.config.name, Nonce: newNonce(), Lanes: w.config.lanes, FormerGone: w.config.formerGone, User: w.config.user,
		Kinds: w.kinds(), MemoryBytes: w.config.memory, Resources: w.config.resources, Warm: w.config.warm, Resumable: true,
	}
	if err := checkEncodes("the worker's name, lanes, user or resources", req); err != nil {
		return nil, err
	}
	failed := func(e *Error) {
		w.reachability.failed("cannot register the worker with any node; retrying", registerPatience, e)
	}
	for told := false; ; {
		k := &call{client: w.client, limit: attemptLimit, harmless: true, failed: failed}
		res, err := do(ctx, k, (*node).Register, func(bool) *fairlanev1.RegisterRequest { return req })
		if err == nil {
			w.reachability.reached()
			return res, w.checkEcho(ctx, res)
		}
		refusal, ok := errors.AsType[*Error](err)
		if !ok {
			return nil, err
		}
		if refusal.Reason == ErrOutsideKey && w.takePrefix(refusal.Metadata["prefix"]) {
			req.Name = w.config.name
			continue
		}
		ms, never := strconv.ParseInt(refusal.Metadata["expires_in_ms"], 10, 64)
		if never != nil {
			return nil, err
		}
		w.reachability.reached()
		left := max(time.Duration(ms)*time.Millisecond, time.Second)
		if !told {
			told = true
			w.config.logger.Warn("the API key's limit is used up by another session; waiting for the previous session to expire. "+
				"If its worker is still running, stop it or use another key", "expires_in", left.Round(time.Second))
		}
		if !sleep(ctx, min(left, expiryPoll)) {
			return nil, context.Cause(ctx)
		}
	}
}

// takePrefix puts the key's prefix before a default name, and reports whether the name changed.
func (w *Worker) takePrefix(prefix string) bool {
	base := w.config.defaultName
	if prefix == "" || base == "" {
		return false
	}
	// The end of the name is what makes it unique, so a long one loses its beginning.
	for len(prefix)+len(base) > maxNameBytes && base != "" {
		base = string([]rune(base)[1:])
	}
	if w.config.name == prefix+base {
		return false
	}
	w.config.name = prefix + base
	w.config.logger = w.unnamed.With("worker", w.config.name)
	return true
}

// checkEcho ends a new session if the cluster ignored the worker's memory budget or resources.
func (w *Worker) checkEcho(ctx context.Context, res *fairlanev1.RegisterResponse) error {
	if res.GetMemoryBytes() == w.config.memory && maps.Equal(res.GetResources(), w.config.resources) {
		return nil
	}
	w.client.endSession(context.WithoutCancel(ctx), res.GetSession())
	return clusterTooOld("a worker's memory budget or counted resource")
}
