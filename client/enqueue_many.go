package fairlane

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Enqueued is the outcome of one job in [Client.EnqueueMany]: either a handle or an error.
type Enqueued struct {
	Handle *Handle
	Err    error
}

// EnqueueMany adds any number of jobs in order, in requests of up to 1,000 jobs and 900 KiB, which
// is much cheaper than a request per job. It returns one outcome per job, in order.
//
// A non-nil error applies to all jobs: one of them cannot be encoded or exceeds 1 MiB, or the first
// request failed. If a later request fails, the error is the outcome of the jobs that it affects,
// so always check the outcomes.
func (c *Client) EnqueueMany(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
	return c.enqueueList(ctx, jobs, c.enqueueInBatches)
}

// EnqueueAll is like [Client.EnqueueMany] but atomic, and therefore limited to one request: 1,000
// jobs, including callbacks, and 1 MiB of payloads. If any job is rejected, none is added, and the
// outcomes of the others have the error [ErrNotAll]. The returned error is still nil in that case, so
// check the outcomes.
func (c *Client) EnqueueAll(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
	return c.enqueueList(ctx, jobs, c.enqueueAtomically)
}

func (c *Client) enqueueList(ctx context.Context, jobs []NewJob, send func(context.Context, []NewJob) ([]Enqueued, error)) ([]Enqueued, error) {
	switch {
	case len(jobs) == 0:
		return nil, nil
	case len(c.enqueueLayers) > 0:
		return c.aroundEnqueue(ctx, jobs, send)
	}
	return send(ctx, jobs)
}

func (c *Client) prepareAll(ctx context.Context, jobs []NewJob) ([]prepared, error) {
	list := make([]prepared, len(jobs))
	for i, job := range jobs {
		var err error
		if list[i], err = c.prepare(ctx, job, list[:i]); err != nil {
			return nil, fmt.Errorf("jobs[%d]: %w", i, err)
		}
	}
	return list, nil
}

func (c *Client) enqueueAtomically(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
	if len(jobs) > maxMany {
		return nil, invalidArgument("jobs", fmt.Sprintf("has %d jobs, and the limit of EnqueueAll is %d; send fewer, or use EnqueueMany, which is not atomic", len(jobs), maxMany))
	}
	list, err := c.prepareAll(ctx, jobs)
	if err != nil {
		return nil, err
	}
	return sendUnsettled(list, true, func(list []prepared) ([]Enqueued, error) {
		count, total := 0, 0
		for _, job := range list {
			count, total = count+job.count(), total+job.payloadBytes()
		}
		if count > maxMany {
			return nil, invalidArgument("jobs", fmt.Sprintf("has %d jobs including callbacks, and the limit of an atomic request is %d; send fewer", count, maxMany))
		}
		if err := checkSize("the total size of the payloads", total); err != nil {
			return nil, err
		}
		return c.sendList(ctx, list, true)
	})
}

func (c *Client) enqueueInBatches(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
	list, err := c.prepareAll(ctx, jobs)
	if err != nil {
		return nil, err
	}
	return sendUnsettled(list, false, func(list []prepared) ([]Enqueued, error) { return c.sendInBatches(ctx, list) })
}

func (c *Client) sendInBatches(ctx context.Context, jobs []prepared) ([]Enqueued, error) {
	out := make([]Enqueued, 0, len(jobs))
	maxJobs, maxBytes := maxMany, maxManyBytes
	for len(out) < len(jobs) {
		batch, size := firstBatch(jobs[len(out):], maxJobs, maxBytes)
		maxJobs = min(2*maxJobs, maxMany)
		outcomes, err := c.sendList(ctx, batch, false)
		bad, oneIsBad := badJob(err, len(batch))
		tooLarge := ReasonOf(err) == ErrTooLarge && !oneIsBad // typically a proxy's limit
		switch {
		case err == nil && heldBack(outcomes): // callbacks made the request atomic
			maxJobs = max(firstCause(outcomes), 1)
		case err == nil:
			out = append(out, outcomes...)
		case tooLarge && len(batch) > 1:
			maxBytes = size / 2
		case tooLarge:
			out = append(out, Enqueued{Err: err})
		case len(out) == 0:
			return nil, err
		case oneIsBad && bad > 0:
			maxJobs = bad // the jobs before it
		case oneIsBad:
			out = append(out, Enqueued{Err: aboutOneJob(err, 0)})
			maxJobs = 1 // if many are invalid, each costs only a small request
		default:
			out = append(out, slices.Repeat([]Enqueued{{Err: err}}, len(batch))...)
			return append(out, slices.Repeat([]Enqueued{{Err: notSent(err)}}, len(jobs)-len(out))...), nil
		}
	}
	return out, nil
}

// firstBatch returns the jobs that fit into one request, at least one, and their encoded size.
func firstBatch(jobs []prepared, maxJobs, maxBytes int) (batch []prepared, size int) {
	count := 0
	for i, job := range jobs {
		next := size + job.encodedBytes()
		if count += job.count(); i == maxJobs || count > maxMany || i > 0 && next > maxBytes {
			return jobs[:i], size
		}
		size = next
	}
	return jobs, size
}

// encodedBytes is the size of a job in a request, with its field's tag and length.
func encodedBytes(m *newJobMessage) int { return proto.Size(m) + 4 }

// notSent is the error of the jobs behind a request that failed. Their outcome is never unknown.
func notSent(why error) error {
	if e, ok := errors.AsType[*Error](why); ok && e.Reason == ErrUnknownOutcome {
		why = e.cause
	}
	if errors.Is(why, ErrUnknownOutcome) { // a node said so
		return fmt.Errorf("fairlane: the job was not sent, because an earlier request failed: %s", why.Error())
	}
	return fmt.Errorf("fairlane: the job was not sent, because an earlier request failed: %w", why)
}

func (c *Client) sendList(ctx context.Context, jobs []prepared, all bool) ([]Enqueued, error) {
	keyed := !slices.ContainsFunc(jobs, func(job prepared) bool { return !job.keyed() })
	return c.sendMany(ctx, change{keyed: keyed}, all, func() []prepared { return jobs })
}

// sendMany makes one call. jobs is called before each attempt; the outcomes are those of the last one.
// A callback makes the call atomic, even if all is false.
func (c *Client) sendMany(ctx context.Context, how change, all bool, jobs func() []prepared) ([]Enqueued, error) {
	var list []prepared
	sent := 0
	res, err := sendChange(ctx, c, how, (*node).EnqueueMany, func(r *fairlanev1.Repeat) *fairlanev1.EnqueueManyRequest {
		list = jobs()
		messages := layOut(list)
		sent = len(messages)
		return &fairlanev1.EnqueueManyRequest{Jobs: messages, AllOrNothing: all || sent > len(list), Repeat: r}
	})
	if err != nil {
		return nil, blameJob(list, err)
	}
	if len(res.GetResults()) != sent {
		return nil, unknownOutcome(fmt.Errorf("received %d results for %d jobs", len(res.GetResults()), sent))
	}
	out, handles := make([]Enqueued, sent), make([]Handle, sent)
	for i, r := range res.GetResults() {
		if out[i].Err = fromBody(r.GetError()); out[i].Err == nil {
			handles[i] = Handle{ID: JobID(r.GetId()), Deduplicated: r.GetDeduplicated(), client: c}
			out[i].Handle = &handles[i]
			c.warnOfEnqueue(ctx, r.GetId(), r.GetWarning())
		}
	}
	out = foldCallbacks(list, out)
	for i, job := range list {
		if job.refill != nil && out[i].Err == nil {
			job.refill.take(out[i].Handle.ID)
		}
	}
	return out, nil
}
