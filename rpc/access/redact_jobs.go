package access

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Of what is not the caller's, new messages name the fields that are shown. So a field that is added later is hidden until somebody shows it.

// job as the caller sees it: of somebody else's job id, queue, state and times. A queue without the
// caller's prefix has no name.
func job(s *sight, j *v1.Job) *v1.Job {
	if j == nil || j.GetRedacted() || s.sees(j.GetQueue(), j.GetUser(), j.GetKind(), j.GetId()) {
		return j
	}
	return Redacted(s.Caller, j)
}

// Redacted returns what a caller sees of a job that is not theirs.
func Redacted(c *Caller, j *v1.Job) *v1.Job {
	s := sight{Caller: c}
	return &v1.Job{
		Id: j.GetId(), Queue: s.queue(j.GetQueue()), State: j.GetState(), Redacted: true,
		EnqueuedMs: j.GetEnqueuedMs(), DueMs: j.GetDueMs(), PlacedMs: j.GetPlacedMs(), StartedMs: j.GetStartedMs(), FinishedMs: j.GetFinishedMs(),
	}
}

func getResponse(s *sight, r *v1.GetResponse) *v1.GetResponse {
	out := &v1.GetResponse{Job: job(s, r.GetJob()), Index: r.GetIndex()}
	if !out.GetJob().GetRedacted() {
		out.EffectiveLimits, out.Adjustments = r.GetEffectiveLimits(), r.GetAdjustments()
	}
	return out
}

func waitResponse(s *sight, r *v1.WaitResponse) *v1.WaitResponse {
	return &v1.WaitResponse{Job: job(s, r.GetJob()), Index: r.GetIndex()}
}

func listResponse(s *sight, r *v1.ListResponse) *v1.ListResponse {
	return &v1.ListResponse{Jobs: each(s, r.GetJobs(), job), NextBeforeId: r.GetNextBeforeId(), Index: r.GetIndex(), Partial: r.GetPartial()}
}

func exportJobsResponse(s *sight, r *v1.ExportJobsResponse) *v1.ExportJobsResponse {
	return &v1.ExportJobsResponse{Jobs: each(s, r.GetJobs(), job), NextBeforeId: r.GetNextBeforeId(), Index: r.GetIndex(),
		GapQueue: s.queue(r.GetGapQueue()), GapUntilMs: r.GetGapUntilMs()}
}

func watchJobResponse(s *sight, r *v1.WatchJobResponse) *v1.WatchJobResponse {
	return &v1.WatchJobResponse{Job: job(s, r.GetJob()), EventId: r.GetEventId(), Reset_: r.GetReset_()}
}

// whyResponse names no other user. Which workers have lanes for the job is shown: they may run it.
func whyResponse(s *sight, r *v1.WhyResponse) *v1.WhyResponse {
	if r.GetRedacted() {
		return r
	}
	if !s.seesOf(r.GetUser(), r.GetId()) {
		shown := "queue, state and times"
		if s.Prefix() != "" {
			shown = "state and times"
		}
		return &v1.WhyResponse{
			Id: r.GetId(), State: r.GetState(), Index: r.GetIndex(), ClockMs: r.GetClockMs(), Redacted: true,
			Summary: fmt.Sprintf("Job %d %s. You can see only its %s.", r.GetId(), s.whose(), shown),
		}
	}
	return &v1.WhyResponse{
		Id: r.GetId(), State: r.GetState(), Index: r.GetIndex(), ClockMs: r.GetClockMs(), User: r.GetUser(), Summary: r.GetSummary(),
		Lines: each(s, r.GetLines(), linePlace), Constraints: r.GetConstraints(), Start: r.GetStart(), Lane: r.GetLane(), Steps: r.GetSteps(),
		StepsDropped: r.GetStepsDropped(), Estimated: r.GetEstimated(), BlockedBy: r.GetBlockedBy(), NeedsRetry: r.GetNeedsRetry(),
	}
}

// whose says why a job is hidden.
func (s *sight) whose() string {
	if s.scoped() {
		return "belongs to another user or is outside your API key's limits"
	}
	return "belongs to another user"
}

func linePlace(s *sight, l *v1.LinePlace) *v1.LinePlace {
	return &v1.LinePlace{
		Line: l.GetLine(), Mode: l.GetMode(), UserPosition: l.GetUserPosition(), UserWaiting: l.GetUserWaiting(), Ahead: l.GetAhead(),
		Waiting: l.GetWaiting(), UsersAhead: l.GetUsersAhead(), Estimated: l.GetEstimated(),
		Users: each(s, l.GetUsers(), func(s *sight, u *v1.UserAhead) *v1.UserAhead {
			// The line of all queues does not say where a user's jobs are.
			if s.NamesUser(l.GetLine(), u.GetUser()) || s.NamesUserAnywhere(u.GetUser()) {
				return u
			}
			return nil
		}),
	}
}

func listWorkersResponse(s *sight, r *v1.ListWorkersResponse) *v1.ListWorkersResponse {
	return &v1.ListWorkersResponse{
		Workers: each(s, r.GetWorkers(), worker), NextAfterSession: r.GetNextAfterSession(), Index: r.GetIndex(), Totals: r.GetTotals(),
	}
}

// worker as the caller sees it: of somebody else's its lanes, and what they run.
func worker(s *sight, w *v1.Worker) *v1.Worker {
	if w.GetRedacted() || s.SeesAll() {
		return w
	}
	lanes := each(s, w.GetLanes(), lane)
	if !s.SeesName(w.GetName()) { // a shared worker; the handler omits those that cannot serve the prefix
		return &v1.Worker{Session: w.GetSession(), Draining: w.GetDraining(), Lanes: lanes, Resumable: w.GetResumable(), Redacted: true}
	}
	if !s.SeesWorker(w.GetBy(), w.GetPrefix()) {
		return &v1.Worker{Session: w.GetSession(), Draining: w.GetDraining(), Lanes: lanes, MemoryBytes: w.GetMemoryBytes(),
			Resumable: w.GetResumable(), Redacted: true}
	}
	return &v1.Worker{
		Session: w.GetSession(), Name: w.GetName(), Draining: w.GetDraining(), User: w.GetUser(), Lanes: lanes, Kinds: w.GetKinds(), By: w.GetBy(),
		Queues: w.GetQueues(), Users: w.GetUsers(), MemoryBytes: w.GetMemoryBytes(), Resources: w.GetResources(), Backoffs: w.GetBackoffs(), Prefix: w.GetPrefix(),
		Warm: w.GetWarm(), Affinities: w.GetAffinities(), Resumable: w.GetResumable(),
	}
}

func lane(s *sight, l *v1.LaneStatus) *v1.LaneStatus {
	ownJob := func(s *sight, j *v1.Job) *v1.Job { // where others' jobs run is not told
		if s.sees(j.GetQueue(), j.GetUser(), j.GetKind(), j.GetId()) {
			return j
		}
		return nil
	}
	out := &v1.LaneStatus{
		Lane: l.GetLane(), Running: l.GetRunning(), ReservedBytes: l.GetReservedBytes(), Next: previewedJob(s, l.GetNext()), Jobs: each(s, l.GetJobs(), ownJob),
		HeldJob: l.GetHeldJob(), // only an ID, as in Next
	}
	if s.Prefix() != "" && out.Lane != nil {
		out.Lane = proto.CloneOf(out.Lane)
		out.Lane.Chain = s.SeenQueues(out.Lane.GetChain())
	}
	return out
}

func listQueueUsersResponse(s *sight, r *v1.ListQueueUsersResponse) *v1.ListQueueUsersResponse {
	return &v1.ListQueueUsersResponse{Users: each(s, r.GetUsers(), queueUser), NextAfterUser: r.GetNextAfterUser(), Index: r.GetIndex()}
}

// queueUser as the caller sees it: others have no name. The message does not name the queue, so
// the handler marks the users that are hidden in it.
func queueUser(s *sight, u *v1.QueueUser) *v1.QueueUser {
	if !u.GetRedacted() && s.Owns(u.GetUser()) {
		return u
	}
	return &v1.QueueUser{Pending: u.GetPending(), Running: u.GetRunning(), OldestWaitMs: u.GetOldestWaitMs(), AtLimit: u.GetAtLimit(), Redacted: true}
}

func previewOrderResponse(s *sight, r *v1.PreviewOrderResponse) *v1.PreviewOrderResponse {
	return &v1.PreviewOrderResponse{Index: r.GetIndex(), Jobs: each(s, r.GetJobs(), previewedJob), Past: each(s, r.GetPast(), pastTurn)}
}

func previewedJob(s *sight, j *v1.PreviewedJob) *v1.PreviewedJob {
	if j == nil || j.GetRedacted() || s.sees(j.GetQueue(), j.GetUser(), j.GetKind(), j.GetId()) {
		return j
	}
	return &v1.PreviewedJob{
		Id: j.GetId(), Queue: s.queue(j.GetQueue()), Line: s.queue(j.GetLine()), Position: j.GetPosition(), WaitMs: j.GetWaitMs(),
		Passed: j.GetPassed(), Held: j.GetHeld(), Estimated: j.GetEstimated(), Redacted: true,
	}
}

func pastTurn(s *sight, p *v1.PastTurn) *v1.PastTurn {
	if p.GetRedacted() || s.seesOf(p.GetUser(), p.GetJob()) {
		return p
	}
	return &v1.PastTurn{Job: p.GetJob(), Fence: p.GetFence(), AtMs: p.GetAtMs(), Redacted: true}
}

func explainIndexResponse(s *sight, r *v1.ExplainIndexResponse) *v1.ExplainIndexResponse {
	return &v1.ExplainIndexResponse{
		Decisions: each(s, r.GetDecisions(), decision), OldestIndex: r.GetOldestIndex(), NewestIndex: r.GetNewestIndex(), AppliedIndex: r.GetAppliedIndex(),
	}
}

func decision(s *sight, d *v1.Decision) *v1.Decision {
	if d.GetRedacted() || s.seesIn(d.GetQueue(), d.GetUser(), d.GetJob()) {
		return d
	}
	text := fmt.Sprintf("job %d", d.GetJob())
	if s.SeesName(d.GetQueue()) {
		text += " in queue " + d.GetQueue()
	}
	return &v1.Decision{
		Index: d.GetIndex(), Place: d.GetPlace(), Job: d.GetJob(), Queue: s.queue(d.GetQueue()), AtMs: d.GetAtMs(), Redacted: true,
		Text: text + ", which " + s.whose(),
	}
}
