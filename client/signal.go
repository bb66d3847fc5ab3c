package fairlane

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// WaitForSignal returns the value of a signal that [Client.Signal] has sent to the job, or the zero
// value if the signal has none. If the signal has not arrived, it blocks while other steps run. It
// then returns [ErrSuspended], and the handler runs again when the signal arrives. Cancel ctx to drop
// a wait that has lost a race. See docs/features/children-and-signals.md#signals.
//
// timeout is 1ms to 30 days. Once it has passed, this and every later attempt get [ErrSignalTimeout],
// which fails the job permanently if the handler returns it. [ErrPathChanged] always does: it means
// that the signal was meant for a path that the handler has left; see docs/features/replay.md.
func WaitForSignal[T any](ctx context.Context, job RunningJob, name string, timeout time.Duration) (value T, err error) {
	if err := checkName("signal", name); err != nil {
		return value, Discard(err)
	}
	r, what := job.resumption(), fmt.Sprintf("signal %q", name)
	if timeout < time.Millisecond || timeout > maxWaitTime {
		return value, Discard(invalidArgument("timeout", fmt.Sprintf("of the %s is %v; it must be from 1ms to 30 days", what, timeout)))
	}
	wait := &fairlanev1.NewWait{Name: "signal:" + name, TimeoutMs: timeout.Milliseconds()}
	err = r.wait(ctx, wait, func(ctx context.Context, _ bool) error {
		data, err := r.readSignal(ctx, name, what, timeout)
		if err == nil {
			value, err = decodeValue[T](what, data)
		}
		return err
	})
	return value, err
}

// readSignal returns a *suspension if the signal has neither arrived nor timed out.
func (r *resumption) readSignal(ctx context.Context, name, what string, timeout time.Duration) ([]byte, error) {
	key := checkpointKey{CheckpointSignal, name}
	if r.find(key) == nil { // it may have arrived during this attempt
		if err := r.read(ctx, key); err != nil {
			return nil, err
		}
	}
	signal := r.find(key)
	if signal == nil {
		return nil, &suspension{wait: "signal:" + name, request: &fairlanev1.Suspend{Signal: name, TimeoutMs: timeout.Milliseconds()}}
	}
	if signal.GetTimedOut() {
		return nil, Discard(&Error{Reason: ErrSignalTimeout, Message: "the " + what + " did not arrive in time", Metadata: map[string]string{"signal": name}})
	}
	if err := r.checkSignal(ctx, name); err != nil {
		return nil, err
	}
	data, _, err := r.client.open(ctx, what, signal.GetValue())
	return data, r.failAttempt(err)
}

// Signal sends a signal to a job, before or while the job waits for it with [WaitForSignal]. The
// value can be nil, and is encoded like arguments. stored is false if the job already has the signal,
// which keeps its first value. It returns [ErrWrongState] if the job has finished or the wait has
// timed out. It logs a warning if the job waits for a signal with another name.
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
	if c.warnOf(ctx, res.GetWarning()); res.GetEarly() && res.GetWarning() == "" { // programs send early signals on purpose, so this is not logged
		notices.Send(ctx, fmt.Sprintf("Job %d is not waiting for the %s. It keeps the signal for a later wait.", res.GetId(), what))
	}
	return res.GetStored(), err
}

// Signal sends a signal to the job; see [Client.Signal].
func (h *Handle) Signal(ctx context.Context, name string, value any) (stored bool, err error) {
	return h.client.Signal(ctx, h.ID, name, value)
}
