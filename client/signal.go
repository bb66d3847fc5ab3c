package fairlane

import (
	"cmp"
	"context"
	"fmt"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const maxSignalTimeout = 30 * 24 * time.Hour

// WaitForSignal returns the value of a signal that [Client.Signal] has sent to the job, or the zero
// value if the signal has none. If the signal has not arrived, it returns [ErrSuspended], and the
// handler runs again when it does. See docs/features/children-and-signals.md#signals.
//
// timeout is 1ms to 30 days. Once it has passed, this and every later attempt get [ErrSignalTimeout],
// which fails the job permanently if the handler returns it.
func WaitForSignal[T any](ctx context.Context, job RunningJob, name string, timeout time.Duration) (value T, err error) {
	if err := checkName("signal", name); err != nil {
		return value, Discard(err)
	}
	r, key, what := job.resumption(), checkpointKey{CheckpointSignal, name}, fmt.Sprintf("signal %q", name)
	if timeout < time.Millisecond || timeout > maxSignalTimeout {
		return value, Discard(invalidArgument("timeout", fmt.Sprintf("of the %s is %v; it must be from 1ms to 30 days", what, timeout)))
	}
	if err := r.begin(ctx); err != nil {
		return value, err
	}
	if r.find(key) == nil { // it may have arrived during this attempt
		if err := r.read(ctx, key); err != nil {
			return value, err
		}
	}
	signal := r.find(key)
	if signal == nil {
		return value, r.suspend(ctx, suspension{name, timeout})
	}
	if signal.GetTimedOut() {
		return value, Discard(&Error{Reason: ErrSignalTimeout, Message: "the " + what + " did not arrive in time", Metadata: map[string]string{"signal": name}})
	}
	data, _, err := r.client.open(ctx, what, signal.GetValue())
	if err != nil {
		return value, err
	}
	return decodeValue[T](what, data)
}

// Signal sends a signal to a job, before or while the job waits for it with [WaitForSignal]. The
// value can be nil, and is encoded like arguments. stored is false if the job already has the signal,
// which keeps its first value. It returns [ErrWrongState] if the job has finished or the wait has
// timed out.
func (c *Client) Signal(ctx context.Context, id JobID, name string, value any) (stored bool, err error) {
	what := fmt.Sprintf("signal %q", name)
	m, err := NewJob{Kind: "Signal", Args: value}.message() // the kind appears only in errors
	if err := cmp.Or(checkName("signal", name), err); err != nil {
		return false, err
	}
	if err := c.requireRepair(ctx, "a signal"); err != nil {
		return false, err
	}
	if err := c.sealJob(ctx, m, c.store.forCheckpoints()); err != nil {
		return false, err
	}
	if err := checkCheckpointSize(what, payloadBytes(m)); err != nil {
		return false, err
	}
	res, err := numbered(ctx, c, false, (*node).SignalJob, func(r *fairlanev1.Repeat) *fairlanev1.SignalJobRequest {
		req := &fairlanev1.SignalJobRequest{Id: uint64(id), Name: name, Repeat: r}
		if m.GetJson() != "" {
			req.Value = &fairlanev1.SignalJobRequest_Json{Json: m.GetJson()}
		} else if len(m.GetData()) > 0 {
			req.Value = &fairlanev1.SignalJobRequest_Data{Data: m.GetData()}
		}
		return req
	})
	return res.GetStored(), err
}

// Signal sends a signal to the job; see [Client.Signal].
func (h *Handle) Signal(ctx context.Context, name string, value any) (stored bool, err error) {
	return h.client.Signal(ctx, h.ID, name, value)
}
