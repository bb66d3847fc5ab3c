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
// with [JobMeta.Results]. Both are enqueued atomically. See docs/features/repair.md#callbacks.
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

// layOut returns the messages of a request. Each callback directly follows its job, because the
// idempotency key that the cluster derives for it depends on that distance.
func layOut(jobs []prepared) []*newJobMessage {
	messages, positions := make([]*newJobMessage, 0, len(jobs)), make([]uint32, len(jobs))
	for i, job := range jobs {
		message := job.message
		if positions[i] = uint32(len(messages)); len(messages) > i && len(message.GetOptions().GetAfterPositions()) > 0 {
			message = proto.CloneOf(message) // the request may be built again
			for k, named := range message.Options.AfterPositions {
				message.Options.AfterPositions[k] = positions[min(int(named), i)] // the cluster rejects its own position
			}
		}
		if messages = append(messages, message); job.callback != nil {
			callback := proto.CloneOf(job.callback)
			callback.Options.AfterPositions = []uint32{positions[i]}
			messages = append(messages, callback)
		}
	}
	return messages
}

// foldCallbacks turns the outcomes of a request's messages into one for each job.
func foldCallbacks(jobs []prepared, outcomes []Enqueued) []Enqueued {
	at := 0
	for i, job := range jobs {
		outcome := outcomes[at]
		if at += job.count(); job.callback != nil {
			switch callback := outcomes[at-1]; {
			case outcome.Err == nil && callback.Err == nil:
				outcome.Handle.callback = callback.Handle.ID
			case isCause(callback.Err) && !isCause(outcome.Err):
				outcome = Enqueued{Err: fmt.Errorf("OnFinish: %w", callback.Err)}
			}
		}
		outcomes[i] = outcome
	}
	return outcomes[:len(jobs)]
}

// blameJob turns an error about a message of a request into one about its job.
func blameJob(jobs []prepared, err error) error {
	index, found := badJob(err, 2*len(jobs))
	if !found {
		return err
	}
	from := "jobs[" + strconv.Itoa(index) + "]"
	for i, job := range jobs {
		if index >= job.count() {
			index -= job.count()
			continue
		}
		e, _ := errors.AsType[*Error](err)
		out, to := *e, "jobs["+strconv.Itoa(i)+"]"+strings.Repeat(".on_finish", index)
		out.Message, out.Metadata = strings.Replace(e.Message, from, to, 1), maps.Clone(e.Metadata)
		out.Metadata["field"] = strings.Replace(e.Metadata["field"], from, to, 1)
		return &out
	}
	return err
}
