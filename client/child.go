package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Child refers to a child of the running job, whose result has the type R. Pass it to [WaitFor], or
// to [AfterJobs] for a sibling.
type Child[R any] struct {
	// ID is the child's first ID. A retry of the child does not change it.
	ID   JobID
	Name string
}

func (c Child[R]) jobID() JobID { return c.ID }

// Child enqueues a job of this task as a child of the running job, unless an earlier attempt has
// enqueued one with this name. It then returns that child, whatever args and options are. The handler
// must pass the child to [WaitFor] or [WaitForEnded] before it succeeds. See
// docs/features/children-and-signals.md#children.
//
// It returns [ErrSuspended] if the job must wait for room under a quota.
func (t Task[A, R]) Child(ctx context.Context, job RunningJob, name string, args A, options ...EnqueueOption) (Child[R], error) {
	children, err := t.Children(ctx, job, []NewChild[A]{{Name: name, Args: args}}, options...)
	if err != nil {
		return Child[R]{}, err
	}
	return children[0], nil
}

// NewChild describes one child for [Task.Children].
type NewChild[A any] struct {
	Name string
	Args A
	// Options override those of the call.
	Options []EnqueueOption
}

// Children is [Task.Child] for any number of children, with one request per 1,000. It is not atomic:
// with an error, it returns the children before the first one that is missing.
func (t Task[A, R]) Children(ctx context.Context, job RunningJob, children []NewChild[A], options ...EnqueueOption) ([]Child[R], error) {
	list := make([]wantedChild, len(children))
	for i, child := range children {
		given := slices.Concat(options, child.Options)
		list[i] = wantedChild{name: child.Name, job: t.New(child.Args, given...), given: given}
	}
	err := job.resumption().enqueue(ctx, list)
	handles := make([]Child[R], 0, len(list))
	for _, child := range list {
		if child.id == 0 {
			break
		}
		handles = append(handles, Child[R]{ID: child.id, Name: child.name})
	}
	return handles, err
}

// EnqueueChild is [Task.Child] without a task. args is encoded as JSON unless it is a [Raw].
func EnqueueChild(ctx context.Context, job RunningJob, name, kind string, args any, options ...EnqueueOption) (Child[Raw], error) {
	return Define[any, Raw](kind).Child(ctx, job, name, args, options...)
}

type wantedChild struct {
	name  string
	job   NewJob
	given []EnqueueOption // without the task's defaults
	id    JobID           // 0 until the child is known to exist
}

// enqueue sets the IDs of the children up to the first that fails.
func (r *resumption) enqueue(ctx context.Context, children []wantedChild) error {
	ctx = unobserved(ctx)
	done := sync.OnceFunc(r.occupy()) // from before begin, as in call
	defer done()
	if err := cmp.Or(r.begin(ctx), context.Cause(ctx)); err != nil {
		return err
	}
	err := r.enqueueMissing(ctx, children)
	if !errors.Is(err, ErrSuspended) {
		return err
	}
	r.mu.Lock()
	op := r.newOperation(ctx)
	r.mu.Unlock()
	defer r.end(op)
	done()
	return r.blockIfSuspended(ctx, op, err)
}

func (r *resumption) enqueueMissing(ctx context.Context, children []wantedChild) error {
	if err := r.reserve(children); err != nil {
		return err
	}
	defer r.adopt(children)
	var missing []*wantedChild
	var jobs []NewJob
	for i := range children {
		if child := &children[i]; child.id == 0 {
			if err := child.check(r.user); err != nil {
				return Discard(err)
			}
			missing, jobs = append(missing, child), append(jobs, child.job.with(AsUser(r.user)))
		}
	}
	outcomes, err := r.client.enqueueList(ctx, jobs, func(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
		err := r.sendChildren(ctx, missing, jobs)
		if err != nil && missing[0].id == 0 {
			return nil, err
		}
		outcomes := make([]Enqueued, len(missing))
		for i, child := range missing {
			if outcomes[i].Err = err; child.id != 0 {
				outcomes[i] = Enqueued{Handle: r.client.Job(child.id)}
			}
		}
		return outcomes, nil
	})
	if err == nil && len(outcomes) > 0 {
		err = outcomes[len(outcomes)-1].Err
	}
	return permanent(err)
}

// reserve uses up the children's names, all or none, and sets the IDs of those that exist.
func (r *resumption) reserve(children []wantedChild) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	names := make(map[string]bool, len(children))
	for _, child := range children {
		key := checkpointKey{CheckpointChild, child.name}
		if err := checkName("child", child.name); err != nil {
			return Discard(err)
		}
		if r.completed[key] || names[child.name] {
			return usedTwice("child", child.name)
		}
		if saved := r.saved[key]; saved != nil && saved.GetKind() != child.job.Kind {
			return Discard(invalidArgument("name", fmt.Sprintf("%q belongs to a child of the kind %q, not %q; use another name, or retry the job without its checkpoints",
				child.name, saved.GetKind(), child.job.Kind)))
		}
		names[child.name] = true
	}
	for i, child := range children {
		key := checkpointKey{CheckpointChild, child.name}
		if r.completed[key] = true; !r.saved[key].GetNeedsRetry() {
			children[i].id = JobID(r.saved[key].GetChild())
		}
	}
	return nil
}

// adopt records the children that the handler gets, and frees the names of the others.
func (r *resumption) adopt(children []wantedChild) {
	r.mu.Lock()
	defer r.mu.Unlock()
	got := true
	for _, child := range children {
		if got = got && child.id != 0; got {
			r.unwaited[child.id] = child.name
		} else {
			delete(r.completed, checkpointKey{CheckpointChild, child.name})
		}
	}
}

// check rejects the options that a child cannot have.
func (c *wantedChild) check(user string) error {
	given, attached := NewJob{Options: c.given}.inspect()
	if option := forbiddenOption(given, attached); option != "" {
		return c.forbid(option, "remove it")
	}
	if option := forbiddenOption(c.job.inspect()); option != "" {
		return c.forbid(option, "it comes from the task's defaults, so use a task without it")
	}
	if given.GetUser() != "" && given.GetUser() != user {
		return c.forbid("AsUser", "remove it, because a child belongs to its parent's user")
	}
	return nil
}

func (c *wantedChild) forbid(option, remedy string) error {
	return invalidArgument(option, fmt.Sprintf("cannot be used for the child %q; %s. To enqueue an independent job, use a Client", c.name, remedy))
}

func forbiddenOption(m *newJobMessage, attached attachments) string {
	switch o := m.GetOptions(); {
	case m.GetIdempotencyKey() != "":
		return "IdempotencyKey"
	case o.GetUnique() != "":
		return "Unique"
	case o.GetBatch() != 0 || attached.batch != nil:
		return "InBatch"
	case o.GetOpen():
		return "OpenBatch"
	case attached.callback != nil:
		return "OnFinish"
	}
	return ""
}

// sendChildren enqueues jobs, which have passed the middleware, and sets the IDs of the children.
func (r *resumption) sendChildren(ctx context.Context, children []*wantedChild, jobs []NewJob) error {
	list := make([]prepared, len(jobs))
	for i, job := range jobs {
		var err error
		if list[i].message, err = r.childMessage(ctx, children[i], job); err != nil {
			return fmt.Errorf("child %q: %w", children[i].name, err)
		}
	}
	ctx, cancel := until(ctx, r.attempt)
	defer cancel()
	for len(list) > 0 {
		batch, _ := firstBatch(list, maxMany, maxManyBytes-maxMany*maxNameBytes)
		req := &fairlanev1.EnqueueChildrenRequest{}
		for i, job := range batch {
			req.Children = append(req.Children, &fairlanev1.NewChild{Name: children[i].name, Job: job.message, HasPriority: namesZeroPriority(jobs[i])})
		}
		res, err := r.cluster.EnqueueChildren(ctx, req)
		if err != nil {
			return err
		}
		r.mu.Lock()
		r.mayWait = true
		for _, id := range res.GetIds() {
			delete(r.ended, JobID(id)) // it may have been retried
		}
		r.mu.Unlock()
		added := min(len(res.GetIds()), len(batch))
		for i, id := range res.GetIds()[:added] {
			children[i].id = JobID(id)
		}
		if added < len(batch) {
			return rejectedChild(children[added].name, res)
		}
		list, children, jobs = list[added:], children[added:], jobs[added:]
	}
	return nil
}

// namesZeroPriority distinguishes Priority(0) from no priority, with which a child inherits its parent's.
func namesZeroPriority(job NewJob) bool {
	m := &newJobMessage{Priority: 1}
	applyOptions(m, job.Options)
	return m.Priority == 0
}

func (r *resumption) childMessage(ctx context.Context, child *wantedChild, job NewJob) (*newJobMessage, error) {
	m, err := job.message()
	if err != nil {
		return nil, err
	}
	if option := forbiddenOption(m, job.takeAttachments(m)); option != "" {
		return nil, child.forbid(option, "a middleware added it")
	}
	m.User = "" // the cluster sets the parent's
	if err := r.client.sealJob(ctx, m, r.client.store); err != nil {
		return nil, err
	}
	return m, checkSize("the payload", payloadBytes(m))
}

// rejectedChild returns the error of a response that ends before the child with this name.
func rejectedChild(name string, res *fairlanev1.EnqueueChildrenResponse) error {
	err := fromBody(res.GetError())
	switch {
	case err == nil:
		err = errTruncated
	case isQuota(err) && res.GetUnfinished() > 0:
		return untilChildrenEnd()
	}
	return fmt.Errorf("child %q: %w", name, err)
}
