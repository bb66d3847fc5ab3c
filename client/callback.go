package fairlane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
)

// OnFinish adds a callback: an ordinary job that runs after any outcome of this job, and reads it
// with [JobMeta.Results]. Both are enqueued atomically. See docs/repair.md#callbacks.
//
// The callback belongs to the job's user, and does not join its batch. It cannot have an OnFinish,
// prerequisites, a batch or a unique key of its own. OnFinish cannot be combined with [Debounce] or
// used in a schedule.
func OnFinish(callback NewJob) EnqueueOption {
	return func(j *newJobMessage) { attach(j, func(a *attachments) { a.callback = &callback }) }
}

// with returns a copy of the job with more options.
func (j NewJob) with(options ...EnqueueOption) NewJob {
	j.Options = append(slices.Clip(j.Options), options...)
	return j
}

func defaultUser(user string) EnqueueOption {
	return func(j *newJobMessage) { j.User = cmp.Or(j.GetUser(), user) }
}

// callbackMessage returns the message of a job's callback, which still lacks the job's position.
func (c *Client) callbackMessage(ctx context.Context, job *newJobMessage, callback NewJob) (*newJobMessage, error) {
	m, err := callback.with(defaultUser(job.GetUser())).message()
	if err != nil {
		return nil, fmt.Errorf("OnFinish: %w", err)
	}
	attached := callback.takeAttachments(m)
	switch o := optionsOf(m); {
	case job.GetOptions().GetDebounceMs() > 0:
		return nil, invalidArgument("OnFinish", "cannot be combined with Debounce, because each duplicate would add a callback; remove one of them")
	case attached.callback != nil:
		return nil, invalidArgument("OnFinish", "has an OnFinish of its own; remove it, or use Chain with When(WhenEnded)")
	case o.GetUnique() != "" || o.GetBatch() != 0 || o.GetOpen() || len(o.GetAfter()) > 0 || o.GetWhen() == WhenSucceeded:
		return nil, invalidArgument("OnFinish", "runs after any outcome of its job and waits for nothing else; remove Unique, InBatch, OpenBatch, After and When from the callback")
	case m.GetUser() != job.GetUser():
		return nil, invalidArgument("OnFinish", fmt.Sprintf("belongs to the user %q, but its job to %q; remove AsUser from the callback", m.GetUser(), job.GetUser()))
	}
	m.Options.When, m.Options.Callback = WhenEnded.Enum(), new(true)
	if err := c.seal(ctx, m); err != nil {
		return nil, fmt.Errorf("OnFinish: %w", err)
	}
	return m, nil
}

// withCallbacks returns the messages of a request: the jobs, and then their callbacks. owners has
// the index of each callback's job.
func withCallbacks(jobs []prepared) (messages []*newJobMessage, owners []int) {
	messages = make([]*newJobMessage, len(jobs))
	for i, job := range jobs {
		messages[i] = job.message
		if job.callback != nil {
			// An earlier request, with other positions, may still be reading the message.
			callback := proto.CloneOf(job.callback)
			callback.Options.AfterPositions = []uint32{uint32(i)}
			messages, owners = append(messages, callback), append(owners, i)
		}
	}
	return messages, owners
}

// foldCallbacks merges the outcomes of the callbacks into those of their jobs.
func foldCallbacks(outcomes []Enqueued, owners []int) []Enqueued {
	jobs := len(outcomes) - len(owners)
	for i, owner := range owners {
		switch job, callback := &outcomes[owner], outcomes[jobs+i]; {
		case job.Err == nil && callback.Err == nil:
			job.Handle.callback = callback.Handle.ID
		case isCause(callback.Err) && !isCause(job.Err):
			*job = Enqueued{Err: fmt.Errorf("OnFinish: %w", callback.Err)}
		}
	}
	return outcomes[:jobs]
}

// blameOwner turns an error about the position of a callback into one about its job.
func blameOwner(err error, jobs int, owners []int) error {
	index, found := badJob(err, jobs+len(owners))
	if !found || index < jobs {
		return err
	}
	e, _ := errors.AsType[*Error](err)
	out, from, to := *e, "jobs["+strconv.Itoa(index)+"]", "jobs["+strconv.Itoa(owners[index-jobs])+"].on_finish"
	out.Message, out.Metadata = strings.Replace(e.Message, from, to, 1), maps.Clone(e.Metadata)
	out.Metadata["field"] = strings.Replace(e.Metadata["field"], from, to, 1)
	return &out
}
