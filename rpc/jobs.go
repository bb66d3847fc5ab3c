package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/failures"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func checkOpenSession(r *v1.OpenSessionRequest) error {
	var f fields
	f.nonce("nonce", r.GetNonce())
	f.text("name", r.GetName(), fsm.MaxTextBytes)
	return f.result()
}

func openSessionCommand(r *v1.OpenSessionRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Nonce: r.GetNonce(), Name: r.GetName()}}}
}

func openSessionResponse(_ *v1.OpenSessionRequest, result *logv1.Result) (*v1.OpenSessionResponse, error) {
	return &v1.OpenSessionResponse{Session: result.GetSession().GetSession()}, nil
}

func checkEnqueue(r *v1.EnqueueRequest) error {
	var f fields
	f.check(r.GetJob() != nil, "job", "missing", `specify the job, at least {"job":{"kind":"..."}}`)
	if !goodJob(r.GetJob()) {
		f.newJob("job", r.GetJob())
	}
	f.check(len(r.GetJob().GetOptions().GetAfterPositions()) == 0, "job.options.after_positions", "set", "use it in an all-or-nothing EnqueueMany")
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func enqueueCommand(r *v1.EnqueueRequest) *logv1.Command {
	jobs := []*logv1.NewJob{convert.NewJobFrom(r.GetJob())}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: jobs}}}
}

func aboutEnqueue(r *v1.EnqueueRequest) []string { return aboutNewJob(r.GetJob()) }

// aboutNewJob gives what the errors of an enqueue may name.
func aboutNewJob(job *v1.NewJob) []string {
	return []string{"queue", cmp.Or(job.GetQueue(), fsm.DefaultQueue), "user", job.GetUser(), "key", job.GetIdempotencyKey()}
}

func enqueueResponse(r *v1.EnqueueRequest, result *logv1.Result) (*v1.EnqueueResponse, error) {
	outcome := result.GetEnqueue().GetOutcomes()[0]
	if outcome.GetRefusal() != nil {
		return nil, rpcerr.Refused(outcome.GetRefusal(), aboutEnqueue(r)...)
	}
	return &v1.EnqueueResponse{Id: outcome.GetJob(), Deduplicated: outcome.GetDeduplicated(), Position: convert.PositionOf(result),
		Warning: explain.DroppedOptions(r.GetJob().GetKind(), outcome.GetDropped())}, nil
}

func checkEnqueueMany(r *v1.EnqueueManyRequest) error {
	var f fields
	f.check(len(r.GetJobs()) != 0, "jobs", "missing", "specify 1 to "+strconv.Itoa(fsm.MaxJobsAtOnce)+" jobs")
	f.atMost("jobs", len(r.GetJobs()), fsm.MaxJobsAtOnce, "jobs", " per request")
	total, named := 0, 0
	for i, job := range r.GetJobs() {
		if !goodJob(job) {
			f.newJob(fmt.Sprintf("jobs[%d]", i), job)
			break
		}
		total += len(job.GetJson()) + len(job.GetData())
		named += len(job.GetOptions().GetAfter()) + len(job.GetOptions().GetAfterPositions())
		if len(job.GetOptions().GetAfterPositions()) > 0 {
			f.positions(i, job.GetOptions(), r.GetAllOrNothing())
		}
	}
	if named > fsm.MaxAfterAtOnce { // TOO_LARGE, because the SDKs then split the request
		f.tooLarge(rpcerr.AfterLists, named, fsm.MaxAfterAtOnce)
	}
	f.bytes("the total size of the payloads", total, fsm.MaxPayloadBytes)
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func enqueueManyCommand(r *v1.EnqueueManyRequest) *logv1.Command {
	jobs := make([]*logv1.NewJob, len(r.GetJobs()))
	for i, job := range r.GetJobs() {
		jobs[i] = convert.NewJobFrom(job)
	}
	enqueue := &logv1.Enqueue{Jobs: jobs, AllOrNothing: r.GetAllOrNothing()}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_Enqueue{Enqueue: enqueue}}
}

func enqueueManyResponse(r *v1.EnqueueManyRequest, result *logv1.Result) (*v1.EnqueueManyResponse, error) {
	outcomes := result.GetEnqueue().GetOutcomes()
	out := &v1.EnqueueManyResponse{Results: make([]*v1.EnqueueOutcome, len(outcomes)), Position: convert.PositionOf(result)}
	wrong := slices.IndexFunc(outcomes, func(o *logv1.EnqueueOutcome) bool {
		return o.GetRefusal() != nil && o.GetRefusal().GetReason() != logv1.Reason_REASON_NOT_ALL
	})
	for i, outcome := range outcomes {
		out.Results[i] = &v1.EnqueueOutcome{Id: outcome.GetJob(), Deduplicated: outcome.GetDeduplicated(),
			Warning: explain.DroppedOptions(r.GetJobs()[i].GetKind(), outcome.GetDropped())}
		if outcome.GetRefusal() == nil {
			continue
		}
		about := aboutNewJob(r.GetJobs()[i])
		if outcome.GetRefusal().GetReason() == logv1.Reason_REASON_NOT_ALL && wrong >= 0 {
			about = append(about, "job_position", strconv.Itoa(wrong))
		}
		out.Results[i].Error = rpcerr.RefusedBody(outcome.GetRefusal(), about...)
	}
	return out, nil
}

func checkJobID[R interface{ GetId() uint64 }](r R) error {
	var f fields
	f.requiredID("id", r.GetId())
	return f.result()
}

// jobChange is a request that cancels a job or runs it again.
type jobChange interface {
	GetId() uint64
	GetRepeat() *v1.Repeat
}

func checkJobChange[R jobChange](r R) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func cancelCommand(r *v1.CancelRequest) *logv1.Command {
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: r.GetId()}}}
}

func aboutCancel(r *v1.CancelRequest) []string { return []string{"job", number(r.GetId())} }

func cancelResponse(_ *v1.CancelRequest, result *logv1.Result) (*v1.CancelResponse, error) {
	cancel := result.GetCancel()
	return &v1.CancelResponse{Cancelled: cancel.GetCancelled(), State: v1.JobState(cancel.GetState()), Position: convert.PositionOf(result)}, nil
}

func retryCommand(r *v1.RetryRequest) *logv1.Command {
	retry := &logv1.Retry{Job: r.GetId(), Repair: r.GetRepair(), Fresh: r.GetFresh(), FromStep: r.GetFromStep()}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_Retry{Retry: retry}}
}

func aboutRetried(id uint64) []string {
	return []string{"job", number(id), "want", "failed, timed_out or cancelled"}
}

var getJob = lookup(checkJobID, (*server).getJob, (*peer).Get)

func (s *server) getJob(_ context.Context, r *v1.GetRequest) (*v1.GetResponse, error) {
	var job, latest *logv1.Job
	var effective *logv1.Limits
	var adjusted []fsm.Adjustment
	out := &v1.GetResponse{}
	s.node.View(func(m *fsm.Machine) {
		id := fsm.JobID(r.GetId())
		if r.GetCurrent() {
			id = cmp.Or(fsm.JobID(m.LatestRetry(id).GetId()), id)
		}
		if job, _ = m.Job(id); job.GetRetriedAs() != 0 {
			latest = m.LatestRetry(id)
		}
		effective, adjusted = m.Effective(id)
		out.Index = m.AppliedIndex()
	})
	if job == nil || job.GetValuesDropped() && !r.GetAllowDropped() {
		return nil, jobGone(cmp.Or(job.GetId(), r.GetId()), job)
	}
	out.Job, out.Adjustments = convert.JobAnswer(job), explain.Adjustments(adjusted)
	markCurrent(out.Job, latest)
	out.EffectiveLimits, _ = convert.LimitsAnswer(effective)
	return out, nil
}

// jobGone is the error for a job that does not exist (nil), or whose values were dropped. Both have
// the same reason, because no released client would notice that a result is missing from a job.
func jobGone(id uint64, dropped *logv1.Job) error {
	if dropped == nil {
		return rpcerr.New(rpcerr.UnknownJob, "job", number(id))
	}
	state := strings.ToLower(strings.TrimPrefix(dropped.GetState().String(), "STATE_"))
	return rpcerr.New(rpcerr.UnknownJob, "job", number(id), "dropped", state)
}

// getJobOnly is getJob without the effective values, which Wait does not return.
var getJobOnly = lookup(checkJobID, (*server).getJobOnly, (*peer).Get)

func (s *server) getJobOnly(_ context.Context, r *v1.GetRequest) (*v1.GetResponse, error) {
	job, index := s.readJob(r.GetId())
	if job == nil || job.GetValuesDropped() {
		return nil, jobGone(r.GetId(), job)
	}
	return &v1.GetResponse{Job: convert.JobAnswer(job), Index: index}, nil
}

// readJob from this node's own state; nil when there is none. Records are never changed, so it is used outside the lock.
func (s *server) readJob(id uint64) (job *logv1.Job, index uint64) {
	s.node.View(func(m *fsm.Machine) {
		job, _ = m.Job(fsm.JobID(id))
		index = m.AppliedIndex()
	})
	return job, index
}

func checkWait(r *v1.WaitRequest) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

var waitAtLeader = onLeader(nil, (*server).waitHere, (*peer).Wait, always)

// wait looks once at the job on the leader, and from then on at this node's own state, which follows.
func (s *server) wait(ctx context.Context, r *v1.WaitRequest) (*v1.WaitResponse, error) {
	if s.node.CaughtUp() {
		return s.waitHere(ctx, r)
	}
	return waitAtLeader.serve(ctx, s, r)
}

// waitHere follows the job in this node's own state.
func (s *server) waitHere(ctx context.Context, r *v1.WaitRequest) (*v1.WaitResponse, error) {
	// Watched before it is read: what this node applies after the leader was read is not missed.
	watch, err := s.node.Watch(events.Topic{Job: fsm.JobID(r.GetId())}, events.WatchJobs)
	if err != nil {
		return nil, s.failure(err)
	}
	defer watch.Stop()
	over := time.NewTimer(time.Duration(r.GetWaitMs()) * time.Millisecond)
	defer over.Stop()
	first, err := getJobOnly.serve(ctx, s, &v1.GetRequest{Id: r.GetId()})
	if err != nil {
		return nil, err
	}
	if isFinal(first.GetJob().GetState()) || r.GetWaitMs() == 0 {
		return &v1.WaitResponse{Job: first.GetJob(), Index: first.GetIndex()}, nil
	}
	least := first.GetIndex() // the job is read again, because each waiter would keep a copy of its payload
	for {
		changed, err := watch.Wait(ctx, 0, over.C)
		if err != nil && !errors.Is(err, cluster.ErrShutdown) { // after a shutdown, the caller asks another node
			return nil, s.failure(err)
		}
		if !changed || s.hasEnded(r.GetId(), least) {
			return s.endWait(ctx, r.GetId(), least)
		}
	}
}

// hasEnded reports whether this node's state is at least at an index, and has the job finished or deleted.
func (s *server) hasEnded(id, least uint64) (ended bool) {
	s.node.View(func(m *fsm.Machine) {
		state := m.JobState(fsm.JobID(id))
		ended = m.AppliedIndex() >= least && (state == logv1.State_STATE_UNSPECIFIED || isFinal(v1.JobState(state)))
	})
	return ended
}

// endWait returns the job as of the index least or later.
func (s *server) endWait(ctx context.Context, id, least uint64) (*v1.WaitResponse, error) {
	var job *logv1.Job
	var index uint64
	if err := s.inTurn(ctx, func() { job, index = s.readJob(id) }); err != nil {
		return nil, err
	}
	switch {
	case index < least: // this node is behind what the leader said
		got, err := getJobOnly.serve(ctx, s, &v1.GetRequest{Id: id})
		if err != nil {
			return nil, err
		}
		return &v1.WaitResponse{Job: got.GetJob(), Index: got.GetIndex()}, nil
	case job == nil || job.GetValuesDropped():
		return nil, jobGone(id, job)
	}
	return &v1.WaitResponse{Job: convert.JobAnswer(job), Index: index}, nil
}

// isFinal: the final states are the last ones.
func isFinal(state v1.JobState) bool { return state >= v1.JobState_JOB_STATE_SUCCEEDED }

func checkList(r *v1.ListRequest) error {
	var f fields
	f.filter(r.GetFilter())
	f.prefix("queue_prefix", r.GetQueuePrefix())
	f.page(r.GetLimit(), "jobs")
	f.maxLooked(r.GetMaxLooked())
	return f.result()
}

// searchesHidden reports whether a filter selects by something that others' jobs do not show.
func searchesHidden(f *fsm.JobFilter) bool {
	return f.User != "" || f.Kind != "" || f.Schedule != "" || f.Worker != "" || len(f.Labels) > 0 ||
		f.IdempotencyKey != "" || f.ErrorContains != "" || f.Retrying || f.Batch != 0 || f.Parent != 0 || f.Suspended || f.Signal != "" || f.NotRetried
}

// listFilter selects what a list or an export shows the caller, which can include redacted jobs.
func listFilter(ctx context.Context, f *v1.JobFilter, beforeID uint64) fsm.JobFilter {
	filter := convert.FilterFrom(f)
	filter.Before, filter.Hurry = fsm.JobID(beforeID), hurry(ctx)
	if searchesHidden(&filter) {
		filter.Visible, filter.Within = visibleTo(ctx)
	} else if c := access.From(ctx); c.Prefix() != "" {
		filter.Visible, filter.Within.QueuePrefix = func(queue, _, _ string) bool { return c.SeesName(queue) }, c.Prefix()
	}
	return filter
}

func (s *server) listJobs(ctx context.Context, r *v1.ListRequest) (*v1.ListResponse, error) {
	filter := listFilter(ctx, r.GetFilter(), r.GetBeforeId())
	filter.Limit, filter.MaxLooked = cmp.Or(int(r.GetLimit()), usualPage), int(r.GetMaxLooked())
	if prefix, visible := r.GetQueuePrefix(), filter.Visible; prefix != "" {
		filter.Visible = func(queue, user, kind string) bool {
			return strings.HasPrefix(queue, prefix) && (visible == nil || visible(queue, user, kind))
		}
		if strings.HasPrefix(prefix, filter.Within.QueuePrefix) {
			filter.Within.QueuePrefix = prefix
		}
	}
	insight := s.insight(ctx)
	page := insight.Search(filter)
	out := &v1.ListResponse{NextBeforeId: uint64(page.Next), Index: insight.Index(), Partial: page.Partial}
	var reasons *fsm.Reasons
	if r.GetReasons() && len(page.Jobs) > 0 {
		reasons = insight.Reasons()
	}
	for _, job := range page.Jobs {
		listed := convert.JobSummary(job)
		if listed.Line = insight.Line(job); job.GetRetriedAs() != 0 {
			markCurrent(listed, insight.LatestRetry(fsm.JobID(job.GetId())))
		}
		if reasons != nil {
			listed.WaitReason, _ = explain.Brief(reasons.Of(fsm.JobID(job.GetId())))
		}
		out.Jobs = append(out.Jobs, listed)
	}
	out = show(ctx, s, out) // before the page is cut: its length tells nothing of what is hidden
	if n := fitting(out.Jobs, sizeInJSON); n < len(out.Jobs) {
		out.Jobs, out.NextBeforeId, out.Partial = out.Jobs[:n], out.Jobs[n-1].GetId(), false
	}
	return out, nil
}

// why explains a job, as the leader knows it after all that was decided before the call.
func (s *server) why(ctx context.Context, r *v1.WhyRequest) (*v1.WhyResponse, error) {
	why, known := s.node.Insight().Why(fsm.JobID(r.GetId()))
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownJob, "job", number(r.GetId()))
	}
	return explain.Why(hideQueues(ctx, why)), nil
}

func checkListFailures(r *v1.ListFailuresRequest) error {
	var f fields
	f.queue("queue", r.GetQueue())
	f.prefix("queue_prefix", r.GetQueuePrefix())
	f.between("since_ms", r.GetSinceMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means an hour ago)")
	f.between("limit", int64(r.GetLimit()), 0, maxFailures, "errors (0 means 20)")
	return f.result()
}

// maxFailures in one list.
const maxFailures = 100

func (s *server) listFailures(ctx context.Context, r *v1.ListFailuresRequest) (*v1.ListFailuresResponse, error) {
	if err := withinPrefix(ctx, "queue", r.GetQueue()); err != nil {
		return nil, err
	}
	c := access.From(ctx)
	found := s.failures.Select(cmp.Or(r.GetSinceMs(), s.node.Now()-time.Hour.Milliseconds()), func(k failures.Kind) bool {
		return (r.GetQueue() == "" || k.Queue == r.GetQueue()) && strings.HasPrefix(k.Queue, r.GetQueuePrefix()) && c.CoversQueueAndKind(k.Queue, k.Kind)
	})
	out := &v1.ListFailuresResponse{Ended: found.Ended, Failed: found.Failed, Index: found.Index}
	for _, g := range found.Groups {
		out.Failures = append(out.Failures, &v1.FailureGroup{
			Error: g.Error, Queue: g.Queue, Kind: g.Kind.Kind, Count: g.Count, Worker: g.Worker, Job: g.Job, LastMs: g.LastMs,
		})
	}
	out = show(ctx, s, out) // before the list is cut, so that others' failures do not displace the caller's
	out.Failures = out.Failures[:min(len(out.Failures), cmp.Or(int(r.GetLimit()), 20))]
	for _, h := range found.Hours {
		out.Hours = append(out.Hours, &v1.FailureHour{FromMs: h.FromMs, Ended: h.Ended, Failed: h.Failed})
	}
	return out, nil
}
