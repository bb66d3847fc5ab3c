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

// WaitFor returns the children's results in argument order. If one of them is unfinished, it blocks
// while other steps run. It then returns [ErrSuspended], and the handler runs again when all of the
// job's children have ended. Concurrent waits each end with their own children. Call it once
// for each type of result. See docs/features/children-and-signals.md#children.
//
// The error is a [*ChildError] for the first child that did not succeed, and [ErrResultsMissing] for
// one that has been deleted. Both fail the job permanently if the handler returns them.
func WaitFor[R any](ctx context.Context, job RunningJob, children ...Child[R]) ([]R, error) {
	r := job.resumption()
	return awaitChildren(ctx, r, children, func(ctx context.Context, ended []*JobInfo) ([]R, error) {
		return childResults(ctx, r, children, ended)
	})
}

func childResults[R any](ctx context.Context, r *resumption, children []Child[R], ended []*JobInfo) (_ []R, err error) {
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
	return awaitChildren(ctx, r, children, func(ctx context.Context, ended []*JobInfo) ([]*JobInfo, error) {
		for _, child := range ended {
			if err := r.client.openResult(ctx, child); err != nil {
				return nil, err
			}
		}
		return ended, nil
	})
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

// awaitChildren waits for the children, and passes copies of their jobs, with sealed results, to open.
func awaitChildren[R, T any](ctx context.Context, r *resumption, children []Child[R], open func(context.Context, []*JobInfo) ([]T, error)) (values []T, err error) {
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	if len(children) == 0 {
		return []T{}, context.Cause(ctx)
	}
	ids := make([]uint64, len(children))
	r.mu.Lock()
	for i, child := range children {
		ids[i] = uint64(child.ID)
		delete(r.unwaited, child.ID) // even if the wait loses a race
	}
	r.mu.Unlock()
	slices.Sort(ids)
	if ids = slices.Compact(ids); ids[0] == 0 {
		return nil, Discard(invalidArgument("children", "has a child without an ID; check the error of the call that enqueued it"))
	}
	var sum uint64
	for _, id := range ids {
		sum += id
	}
	wait := &fairlanev1.NewWait{Name: fmt.Sprintf("children:%d+%d+%d", ids[0], len(ids), sum), Children: ids}
	err = r.wait(ctx, wait, func(ctx context.Context, over bool) error {
		r.forgetUnsuccessful(wait)
		ended, err := endedChildren(ctx, r, children, ids, over)
		if err == nil {
			values, err = open(ctx, ended)
		}
		return err
	})
	return values, err
}

// forgetUnsuccessful makes a wait read its unsuccessful children again, because they can have been
// repaired since they were prefetched. A wait that ended in an earlier attempt need not.
func (r *resumption) forgetUnsuccessful(wait *fairlanev1.NewWait) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.records[checkpointKey{checkpointWait, wait.GetName()}]; rec.order == rec.listed.GetOrder() {
		return
	}
	for _, id := range wait.GetChildren() {
		if r.ended[JobID(id)].GetState() != StateSucceeded {
			delete(r.ended, JobID(id))
		}
	}
}

// endedChildren reads the children, whose distinct IDs are ids. over says that they have ended.
func endedChildren[R any](ctx context.Context, r *resumption, children []Child[R], ids []uint64, over bool) ([]*JobInfo, error) {
	ids = r.unreadOf(ids)
	r.mu.Lock()
	probe := !over && r.mayWait && len(ids) > 1
	r.mu.Unlock()
	if probe { // results that a suspension would throw away can be large
		if err := r.readChildren(ctx, ids, false); err != nil {
			return nil, err
		}
	}
	if len(ids) > 0 {
		if err := r.prefetch(ctx, ids[0]); err != nil {
			return nil, err
		}
	}
	if err := r.readChildren(ctx, r.unreadOf(ids), true); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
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

// unreadOf returns the IDs that are not in ended.
func (r *resumption) unreadOf(ids []uint64) []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return r.ended[JobID(id)] != nil })
}

// readChildren returns a *suspension if one of the children is unfinished. With results, it adds the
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
				return untilChildrenEnd()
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
