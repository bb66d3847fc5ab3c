package fairlane

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"sync"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// refill keeps Client.Batch from adding the members of an existing batch a second time. It compares
// them instead of deriving idempotency keys, which would count toward max_idempotency_keys. It is safe
// for concurrent use.
type refill struct {
	client        *Client
	batch         JobID
	match         bool // the caller is a handler that may have added members before
	sealed, empty bool // when the helper found it
	// dead is the outcome of every member if the batch was cancelled on purpose or has expired.
	dead *Enqueued

	mu      sync.Mutex
	members map[memberHash][]existingMember // oldest first; nil until one is needed
	taken   map[JobID]bool                  // members that this call has added, or found by their keys
}

type memberHash [sha256.Size]byte

type existingMember struct {
	id    JobID
	after []uint64
}

func (c *Client) newRefill(ctx context.Context, id JobID, match bool) (*refill, error) {
	r := &refill{client: c, batch: id, match: match, taken: map[JobID]bool{}}
	job, err := c.currentJob(ctx, id)
	if errors.Is(err, ErrUnknownJob) { // its idempotency key outlived it
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	p := job.GetPrerequisites()
	r.sealed, r.empty = p.GetIsBatch() && !p.GetOpen(), p.GetTotal() == 0 && job.GetState() == StateScheduled
	const remedy = "repair it (fairlane job repair %[1]d), or use another idempotency key to create a new batch"
	switch state := job.GetState(); {
	case !p.GetIsBatch() || p.GetCause() != 0:
	case state == StateCancelled:
		r.dead = r.closed("batch %[1]d already exists and was cancelled, so its members will not run; " + remedy)
	case state == StateTimedOut && p.GetOpen():
		r.dead = r.closed("batch %[1]d already exists and expired before it was sealed, so its members will not run; " + remedy)
	}
	return r, nil
}

// currentJob returns the latest retry in a job's place, or the job itself.
func (c *Client) currentJob(ctx context.Context, id JobID) (*JobInfo, error) {
	job, err := c.getSealed(ctx, id)
	for err == nil && job.GetRetriedAs() > job.GetId() {
		var retry *JobInfo
		if retry, err = c.getSealed(ctx, JobID(job.GetRetriedAs())); err == nil && retry.GetOrigin() == 0 {
			break // a retry from before format version 9 is not a batch
		}
		job = retry
	}
	return job, err
}

func (r *refill) closed(format string) *Enqueued {
	return &Enqueued{Err: &Error{Reason: ErrBatchClosed, Code: "FL1206", Message: fmt.Sprintf(format, r.batch),
		Metadata: map[string]string{"code": "FL1206", "job": strconv.FormatUint(uint64(r.batch), 10)}}}
}

// settle returns the outcome of a member that must not be sent, or nil. m has not passed the codec
// yet. earlier are the jobs before it in the same call.
func (r *refill) settle(ctx context.Context, m *newJobMessage, earlier []prepared) (*Enqueued, error) {
	if r.dead != nil {
		return r.dead, nil
	}
	if m.GetIdempotencyKey() != "" || m.GetOptions().GetUnique() != "" {
		return nil, nil
	}
	var previous JobID // in its chain
	if positions := m.GetOptions().GetAfterPositions(); len(positions) > 0 && int(positions[0]) < len(earlier) {
		settled := earlier[positions[0]].settled
		if settled == nil || settled.Handle == nil {
			return nil, nil // it shares the fate of that job, and derives a key if that has one
		}
		previous = settled.Handle.ID
	}
	if r.match {
		id, err := r.find(ctx, m, previous)
		if id != 0 || err != nil {
			return &Enqueued{Handle: &Handle{ID: id, Deduplicated: true, client: r.client}}, err
		}
	}
	if r.sealed {
		return r.closed("batch %d already exists and is sealed, so this member might run twice; " +
			"give each member an idempotency key, skip them if the batch is Deduplicated, or use JoinBatch to add new members"), nil
	}
	return nil, nil
}

// find returns an existing member that equals m and waits for previous, or 0. It returns each only once.
func (r *refill) find(ctx context.Context, m *newJobMessage, previous JobID) (JobID, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.members == nil {
		if err := r.load(ctx); err != nil {
			return 0, fmt.Errorf("fairlane: cannot read the members that batch %d already has: %w", r.batch, err)
		}
	}
	hash := hashMember(m.GetKind(), cmp.Or(m.GetQueue(), "default"), m.GetOptions().GetOpen(), m.GetJson(), m.GetData())
	list := r.members[hash]
	for len(list) > 0 && r.taken[list[0].id] {
		list = list[1:]
		r.members[hash] = list
	}
	for _, member := range list {
		if !r.taken[member.id] && (previous == 0 || slices.Contains(member.after, uint64(previous))) {
			r.taken[member.id] = true
			return member.id, nil
		}
	}
	return 0, nil
}

// take keeps a member that the cluster has returned from matching another one.
func (r *refill) take(id JobID) {
	if r.match {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.taken[id] = true
	}
}

// load hashes the existing members; r.mu is held.
func (r *refill) load(ctx context.Context) error {
	type hashed struct {
		existingMember
		hash memberHash
	}
	oldest := map[JobID]hashed{} // by origin, because a member and its retries are one member
	for job, err := range r.client.membersOf(ctx, r.batch) {
		if err != nil {
			return err
		}
		if job.GetRedacted() || job.GetOptions().GetUnique() != "" {
			continue
		}
		job.Result = nil
		if err := r.client.openJob(ctx, job); err != nil {
			return err
		}
		hash := hashMember(job.GetKind(), job.GetQueue(), job.GetPrerequisites().GetIsBatch(), job.GetJson(), job.GetData())
		oldest[OriginOf(job)] = hashed{existingMember{JobID(job.GetId()), job.GetOptions().GetAfter()}, hash}
	}
	r.members = map[memberHash][]existingMember{}
	for _, member := range oldest {
		r.members[member.hash] = append(r.members[member.hash], member.existingMember)
	}
	for _, list := range r.members {
		slices.SortFunc(list, func(a, b existingMember) int { return cmp.Compare(a.id, b.id) })
	}
	return nil
}

func hashMember(kind, queue string, isBatch bool, text string, data []byte) memberHash {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%q %q %t %s", kind, queue, isBatch, text)
	h.Write(data)
	return memberHash(h.Sum(nil))
}

// membersOf yields a batch's members as the cluster has them, with their payloads, and each retry
// before its original. The reads are linearizable.
func (c *Client) membersOf(ctx context.Context, batch JobID) iter.Seq2[*JobInfo, error] {
	if exports, _ := c.supportsRepair(ctx); exports { // ExportJobs came with the same format version
		return pages(func(before uint64) ([]*JobInfo, uint64, error) {
			res, err := read(ctx, c, attemptLimit, (*node).ExportJobs,
				&fairlanev1.ExportJobsRequest{Filter: &fairlanev1.JobFilter{Batch: uint64(batch)}, BeforeId: before})
			return res.GetJobs(), res.GetNextBeforeId(), err
		}, func(next, before uint64) bool { return before == 0 || next < before })
	}
	listed := pages(func(after uint64) ([]*JobInfo, uint64, error) {
		res, err := read(ctx, c, attemptLimit, (*node).ListPrerequisites,
			&fairlanev1.ListPrerequisitesRequest{Id: uint64(batch), AfterId: after, Limit: maxListed})
		return res.GetJobs(), res.GetNextAfterId(), err
	}, func(next, after uint64) bool { return next > after })
	return func(yield func(*JobInfo, error) bool) {
		for job, err := range listed {
			if err == nil {
				if job.GetOptions().GetBatch() != uint64(batch) { // it is in the batch's own After
					continue
				}
				job, err = c.getSealed(ctx, JobID(job.GetId()))
			}
			if !yield(job, err) {
				return
			}
		}
	}
}

// sendUnsettled passes the jobs that have no outcome yet to send, and returns the outcomes of all.
// In an atomic call, one rejection applies to every job.
func sendUnsettled(jobs []prepared, atomic bool, send func([]prepared) ([]Enqueued, error)) ([]Enqueued, error) {
	if !slices.ContainsFunc(jobs, func(job prepared) bool { return job.settled != nil }) {
		return send(jobs)
	}
	out, position := make([]Enqueued, len(jobs)), make([]uint32, len(jobs))
	var rest []prepared
	for i, job := range jobs {
		if job.settled != nil {
			out[i] = *job.settled
			continue
		}
		position[i], rest = uint32(len(rest)), append(rest, job)
	}
	if atomic && firstCause(out) >= 0 {
		for i := range out {
			out[i] = Enqueued{Err: cmp.Or[error](out[i].Err, ErrNotAll)}
		}
		return out, nil
	}
	if len(rest) == 0 {
		return out, nil
	}
	for _, job := range rest {
		relink(job.message.GetOptions(), out, position)
	}
	sent, err := send(rest)
	if err != nil {
		return nil, err
	}
	for i, job := range jobs {
		if job.settled == nil {
			out[i] = sent[position[i]]
		}
	}
	return out, nil
}

// relink adapts a job's positions to a request that omits the members that already exist.
func relink(o *fairlanev1.JobOptions, existing []Enqueued, position []uint32) {
	if len(o.GetAfterPositions()) == 0 {
		return
	}
	var positions []uint32
	for _, i := range o.GetAfterPositions() {
		switch {
		case int(i) >= len(existing): // the cluster rejects it
			positions = append(positions, i)
		case existing[i].Handle != nil:
			o.After = append(o.After, uint64(existing[i].Handle.ID))
		default:
			positions = append(positions, position[i])
		}
	}
	o.AfterPositions = positions
}
