package fairlane

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// WaitFor returns the children's results in argument order. If one of them is unfinished, it returns
// [ErrSuspended], and the handler runs again when all of the job's children have ended. Call it once
// for each type of result. See docs/features/children-and-signals.md#children.
//
// The error is a [*ChildError] for the first child that did not succeed, and [ErrResultsMissing] for
// one that has been deleted. Both fail the job permanently if the handler returns them.
func WaitFor[R any](ctx context.Context, job RunningJob, children ...Child[R]) ([]R, error) {
	r := job.resumption()
	ended, err := awaitChildren(ctx, r, children)
	if err != nil {
		return nil, err
	}
	for i, child := range ended {
		if child.GetState() != StateSucceeded {
			return nil, Discard(&ChildError{Name: children[i].Name, ID: JobID(child.GetId()), State: child.GetState(), Message: child.GetError()})
		}
	}
	results := make([]R, len(ended))
	for i, child := range ended {
		if err := r.client.openResult(ctx, child); err != nil {
			return nil, err
		}
		if results[i], err = ResultOf[R](child); err != nil {
			return nil, Discard(fmt.Errorf("child %q: %w", children[i].Name, err))
		}
	}
	return results, nil
}

// WaitForEnded is like [WaitFor], but returns the children's jobs whether or not they succeeded,
// without their payloads. [ResultOf] decodes a result.
func WaitForEnded[R any](ctx context.Context, job RunningJob, children ...Child[R]) ([]*JobInfo, error) {
	r := job.resumption()
	ended, err := awaitChildren(ctx, r, children)
	if err != nil {
		return nil, err
	}
	for _, child := range ended {
		if err := r.client.openResult(ctx, child); err != nil {
			return nil, err
		}
	}
	return ended, nil
}

// ChildError reports a child that did not succeed. It matches [ErrChildFailed]. If a handler returns
// it, also wrapped, a repair of the child retries the parent too.
type ChildError struct {
	Name string
	// ID is the job that ended, which is a retry if the child has been retried.
	ID      JobID
	State   State
	Message string // the error from the last attempt
}

func (e *ChildError) Error() string {
	job := JobError{ID: e.ID, State: e.State, Message: e.Message}
	return fmt.Sprintf("fairlane: child %q: %s", e.Name, strings.TrimPrefix(job.Error(), "fairlane: "))
}

// Unwrap returns [ErrChildFailed].
func (e *ChildError) Unwrap() error { return ErrChildFailed }

// awaitChildren returns copies of the children's jobs, with sealed results, or suspends the job.
func awaitChildren[R any](ctx context.Context, r *resumption, children []Child[R]) ([]*JobInfo, error) {
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	unknown := map[uint64]bool{}
	r.mu.Lock()
	for _, child := range children {
		if child.ID == 0 {
			r.mu.Unlock()
			return nil, Discard(invalidArgument("children", "has a child without an ID; check the error of the call that enqueued it"))
		}
		if r.ended[child.ID] == nil {
			unknown[uint64(child.ID)] = true
		}
	}
	probe := r.mayWait && len(unknown) > 1
	r.mu.Unlock()
	ids := slices.Sorted(maps.Keys(unknown))
	if probe { // results that a suspension would throw away can be large
		if err := r.readChildren(ctx, ids, false); err != nil {
			return nil, err
		}
	}
	if err := r.readChildren(ctx, ids, true); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, child := range children {
		delete(r.unwaited, child.ID)
	}
	ended := make([]*JobInfo, len(children))
	for i, child := range children {
		if r.ended[child.ID] == nil {
			return nil, Discard(&Error{Reason: ErrResultsMissing, Metadata: map[string]string{"missing": "1"}, Message: fmt.Sprintf(
				"the child %q (job %d) has been deleted, or is not a child of job %d. To run it again, retry job %d without its checkpoints", child.Name, child.ID, r.job, r.job)})
		}
		ended[i] = proto.CloneOf(r.ended[child.ID])
	}
	return ended, nil
}

// readChildren suspends the job if one of the children is unfinished. With results, it adds the
// others to ended.
func (r *resumption) readChildren(ctx context.Context, ids []uint64, results bool) error {
	for part := range slices.Chunk(ids, maxListed) {
		listed := pages(func(after uint64) ([]*JobInfo, uint64, error) {
			res, err := r.cluster.ListPrerequisites(ctx, &fairlanev1.ListPrerequisitesRequest{
				Id: uint64(r.job), Children: true, ChildIds: part, Results: results, AfterId: after, Limit: maxListed,
			})
			return res.GetJobs(), res.GetNextAfterId(), err
		}, func(next, after uint64) bool { return next != after })
		for child, err := range listed {
			switch {
			case err != nil:
				return err
			case !Final(child.GetState()):
				return r.suspend(ctx, suspension{})
			case results:
				r.mu.Lock()
				r.ended[OriginOf(child)] = child
				r.mu.Unlock()
			}
		}
	}
	return nil
}

// checkWaited returns the error of a handler that succeeded without waiting for a child. r.mu is held.
func (r *resumption) checkWaited() error {
	if len(r.unwaited) == 0 {
		return nil
	}
	first := slices.Min(slices.Collect(maps.Keys(r.unwaited)))
	return Discard(fmt.Errorf("the handler returned without waiting for its child %q; wait for every child, or enqueue an independent job instead", r.unwaited[first]))
}
