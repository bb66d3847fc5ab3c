// Package convert translates validated requests into what the log stores (...From), and stored
// records into responses (...Answer). Each result depends only on the arguments, so a retried
// request gets an equal response.
package convert

import (
	"cmp"
	"math"
	"sort"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// RepeatOf a call's numbers; nil when the call is not protected.
func RepeatOf(session, number, lowest uint64) *logv1.Repeat {
	if number == 0 {
		return nil
	}
	return &logv1.Repeat{Session: session, Number: number, Lowest: lowest}
}

func RepeatFrom(r *v1.Repeat) *logv1.Repeat {
	return RepeatOf(r.GetSession(), r.GetNumber(), r.GetLowest())
}

// NewJobFrom: the log's form of a job to enqueue. Two calls with equal fields give equal bytes.
func NewJobFrom(job *v1.NewJob) *logv1.NewJob {
	out := &logv1.NewJob{
		Kind: job.GetKind(), Queue: job.GetQueue(), User: job.GetUser(), Priority: job.GetPriority(),
		MemoryBytes: job.GetMemoryBytes(), DelayMs: job.GetDelayMs(), RunAtMs: job.GetRunAtMs(),
		IdempotencyKey: job.GetIdempotencyKey(), Limits: LimitsFrom(job),
		Labels: labelsFrom(job.GetLabels()), InsertFront: job.GetInsertFront(), Coordinator: job.GetCoordinator(),
		Trace: traceContextFrom(job.GetTrace()),
	}
	if out.Queue == "" {
		out.Queue = fsm.DefaultQueue
	}
	if job.GetAffinity() != "" {
		if out.Limits == nil {
			out.Limits = &logv1.Limits{}
		}
		out.Limits.Affinity = proto.String(job.GetAffinity())
	}
	switch payload := job.GetPayload().(type) {
	case *v1.NewJob_Json:
		out.Payload, out.PayloadIsJson = []byte(payload.Json), true
	case *v1.NewJob_Data:
		out.Payload = payload.Data
	}
	return out
}

func labelsFrom(labels map[string]string) []*logv1.Label {
	if len(labels) == 0 {
		return nil
	}
	out := make([]*logv1.Label, 0, len(labels))
	for key, value := range labels {
		out = append(out, &logv1.Label{Key: key, Value: value})
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Key < out[j].Key })
	return out
}

// FilterFrom a checked filter.
func FilterFrom(f *v1.JobFilter) fsm.JobFilter {
	out := fsm.JobFilter{
		Queue: f.GetQueue(), User: f.GetUser(), Kind: f.GetKind(), Labels: labelsFrom(f.GetLabels()),
		EnqueuedFrom: f.GetEnqueuedFromMs(), EnqueuedBefore: f.GetEnqueuedBeforeMs(), IDPrefix: f.GetIdPrefix(),
		Schedule: f.GetSchedule(), Worker: f.GetWorker(),
		IDs: f.GetIds(), IdempotencyKey: f.GetIdempotencyKey(), ErrorContains: f.GetErrorContains(), Retrying: f.GetRetrying(),
		Batch: fsm.JobID(f.GetBatch()), Parent: fsm.JobID(f.GetParent()), FinishedFrom: f.GetFinishedFromMs(), FinishedBefore: f.GetFinishedBeforeMs(),
		Suspended: f.GetSuspended(), Signal: f.GetSignal(), NotRetried: f.GetNotRetried(),
	}
	for _, state := range f.GetStates() {
		out.States = append(out.States, logv1.State(state))
	}
	return out
}

func LanesFrom(lanes []scheduler.Lane) []*logv1.Lane {
	out := make([]*logv1.Lane, len(lanes))
	for i, lane := range lanes {
		out[i] = &logv1.Lane{Chain: lane.Chain, Slots: lane.Slots, MemoryBytes: lane.MemoryBytes, ReservedBytes: lane.ReservedBytes}
	}
	return out
}

func PositionOf(r *logv1.Result) *v1.Position {
	return &v1.Position{Index: r.GetIndex(), Place: r.GetPlace()}
}

// JobAnswer shows a job. The payload shares the record's memory and must not be changed.
func JobAnswer(job *logv1.Job) *v1.Job {
	out := JobSummary(job)
	out.Result, out.Trace = job.GetResult(), traceContextAnswer(job.GetTrace())
	if job.GetPayloadIsJson() && !job.GetValuesDropped() {
		out.Payload = &v1.Job_Json{Json: string(job.GetPayload())}
	} else if len(job.GetPayload()) > 0 {
		out.Payload = &v1.Job_Data{Data: job.GetPayload()}
	}
	return out
}

// JobSummary is a job without payload, result and trace context.
func JobSummary(job *logv1.Job) *v1.Job {
	out := &v1.Job{
		Id: job.GetId(), Kind: job.GetKind(), Queue: job.GetQueue(), User: job.GetUser(), Priority: job.GetPriority(),
		State: v1.JobState(job.GetState()), MemoryBytes: job.GetMemoryBytes(),
		Attempt: job.GetAttempt(), Charged: job.GetCharged(), MaxAttempts: job.GetMaxAttempts(),
		EnqueuedMs: job.GetEnqueuedMs(), DueMs: job.GetDueMs(), StartedMs: job.GetStartedMs(), FinishedMs: job.GetFinishedMs(),
		Fence: job.GetFence(), Worker: job.GetWorker(), Lane: job.GetLane(), Error: job.GetError(),
		RetryOf: job.GetRetryOf(), RetriedAs: job.GetRetriedAs(), Place: job.GetPlace(),
		Progress: ProgressAnswer(job.GetProgress()), PlacedMs: job.GetPlacedMs(),
		Coordinator: job.GetCoordinator(), Schedule: job.GetSchedule(), FireMs: job.GetFireMs(), FireCause: explain.FireCause(job.GetFireCause()),
		By: job.GetBy(), CancelledBy: job.GetCancelledBy(), StartByMs: job.GetStartByMs(), AffinityIgnored: job.GetAffinityIgnored(),
		Prerequisites: prerequisitesAnswer(job), Origin: job.GetLineage().GetOrigin(), SupersededBy: job.GetLineage().GetSupersededBy(),
		ValuesDropped: job.GetValuesDropped(),
	}
	out.Limits, out.Options = LimitsAnswer(job.GetLimits())
	if r := job.GetResume(); r != nil {
		addResume(out, r)
	}
	if reserved := fsm.ReservedBytes(job); reserved != job.GetMemoryBytes() {
		out.ReservedBytes = reserved
	}
	if len(job.GetLabels()) > 0 {
		out.Labels = make(map[string]string, len(job.GetLabels()))
		for _, label := range job.GetLabels() {
			out.Labels[label.GetKey()] = label.GetValue()
		}
	}
	return out
}

func LanesAnswer(lanes []*logv1.Lane) []*v1.Lane {
	out := make([]*v1.Lane, len(lanes))
	for i, lane := range lanes {
		out[i] = LaneAnswer(lane)
	}
	return out
}

func LaneAnswer(lane *logv1.Lane) *v1.Lane {
	return &v1.Lane{Chain: lane.GetChain(), Slots: lane.GetSlots(), MemoryBytes: lane.GetMemoryBytes(), ReservedMemoryBytes: lane.GetReservedBytes()}
}

func QueueAnswer(q *logv1.Queue) *v1.Queue {
	return &v1.Queue{
		Name: q.GetName(), Paused: q.GetPaused(), Settings: queueSettingsAnswer(q.GetSettings()), Counts: CountsAnswer(q.GetCounts()),
		PausedByTeam: q.GetPausedByTeam(),
	}
}

// QueueStatusAnswer is a queue as it is now, which no stored answer is.
func QueueStatusAnswer(status fsm.QueueStatus) *v1.Queue {
	out := QueueAnswer(status.Queue)
	out.Users, out.LiveClaims, out.OldestWaitMs = status.Users, status.LiveClaims, status.OldestWaitMs
	out.Counts.Retrying, out.Counts.FailedRetried, out.Counts.TimedOutRetried = status.Retrying, status.Retried[0], status.Retried[1]
	if h := status.History; h != (fsm.HistoryDepth{}) {
		out.History = &v1.QueueHistory{JobsSinceMs: h.JobsSinceMs, ValuesSinceMs: h.ValuesSinceMs, FailuresSinceMs: h.FailuresSinceMs}
	}
	return out
}

func CountsAnswer(c *logv1.Counts) *v1.QueueCounts {
	return &v1.QueueCounts{
		Scheduled: c.GetScheduled(), Pending: c.GetPending(), Running: c.GetRunning(), Succeeded: c.GetSucceeded(),
		Failed: c.GetFailed(), TimedOut: c.GetTimedOut(), Cancelled: c.GetCancelled(),
	}
}

// ScheduleFrom gives the normal form of a checked definition, by which schedules are compared: two definitions that mean the same by their
// defaults have the same one.
func ScheduleFrom(s *v1.Schedule) *logv1.Schedule {
	return &logv1.Schedule{
		Name: s.GetName(), Spec: strings.Join(strings.Fields(s.GetSpec()), " "), Zone: cmp.Or(s.GetZone(), "UTC"),
		StartMs: s.GetStartMs(), EndMs: s.GetEndMs(), JitterMs: s.GetJitterMs(), Spread: s.GetSpread(), MisfireGraceMs: s.MisfireGraceMs,
		CatchUp:      logv1.CatchUp(cmp.Or(s.GetCatchUp(), v1.CatchUp_CATCH_UP_LATEST)),
		MaxInstances: cmp.Or(s.GetMaxInstances(), 1),
		Overlap:      logv1.Overlap(cmp.Or(s.GetOverlap(), v1.Overlap_OVERLAP_SKIP)), MinIntervalMs: s.GetMinIntervalMs(),
		Template: templateFrom(s.GetJob()), Group: s.GetGroup(), Description: s.GetDescription(),
	}
}

// templateFrom the job of a definition: its queue filled in, its labels sorted, limits only if one is set.
func templateFrom(job *v1.NewJob) *logv1.NewJob {
	out := NewJobFrom(job)
	out.Trace = nil // the runs of a schedule are not part of the trace that declared it
	if proto.Size(out.Limits) == 0 {
		out.Limits = nil
	}
	if len(out.Payload) == 0 {
		out.Payload = nil
	}
	return out
}

// ScheduleAnswer shows a definition in its normal form. The payload shares the record's memory and must not be changed.
func ScheduleAnswer(s *logv1.Schedule) *v1.Schedule {
	return &v1.Schedule{
		Name: s.GetName(), Spec: s.GetSpec(), Zone: s.GetZone(), StartMs: s.GetStartMs(), EndMs: s.GetEndMs(), JitterMs: s.GetJitterMs(),
		Spread: s.GetSpread(), MisfireGraceMs: s.MisfireGraceMs, CatchUp: v1.CatchUp(s.GetCatchUp()), MaxInstances: s.GetMaxInstances(),
		Overlap: v1.Overlap(s.GetOverlap()), MinIntervalMs: s.GetMinIntervalMs(), Job: templateAnswer(s.GetTemplate()), Group: s.GetGroup(),
		Description: s.GetDescription(),
	}
}

func templateAnswer(job *logv1.NewJob) *v1.NewJob {
	out := &v1.NewJob{
		Kind: job.GetKind(), Queue: job.GetQueue(), User: job.GetUser(), Priority: job.GetPriority(), MemoryBytes: job.GetMemoryBytes(),
		Coordinator: job.GetCoordinator(),
	}
	out.Limits, out.Options = LimitsAnswer(job.GetLimits())
	if job.GetPayloadIsJson() {
		out.Payload = &v1.NewJob_Json{Json: string(job.GetPayload())}
	} else if len(job.GetPayload()) > 0 {
		out.Payload = &v1.NewJob_Data{Data: job.GetPayload()}
	}
	if len(job.GetLabels()) > 0 {
		out.Labels = make(map[string]string, len(job.GetLabels()))
		for _, label := range job.GetLabels() {
			out.Labels[label.GetKey()] = label.GetValue()
		}
	}
	return out
}

// listedPayloadBytes: a longer payload is left out of lists.
const listedPayloadBytes = 1 << 10

// A change of a schedule answers in two parts: what is stored with the command's answer, which a repeated call gets again, equal byte for
// byte; and, for calls without a number only, what the state says right after it. The functions named stored... make the first part.

// StoredStatus is all that the stored result of a command says of a schedule.
func StoredStatus(name string, r *logv1.ScheduleResult) *v1.ScheduleStatus {
	return &v1.ScheduleStatus{Schedule: &v1.Schedule{Name: name}, Revision: r.GetRevision(), NextMs: r.GetNextMs(), OffsetMs: r.GetOffsetMs()}
}

// StoredPut is what a put answers to every repetition of it. normal is made of the request alone.
func StoredPut(normal *logv1.Schedule, r *logv1.Result) *v1.PutScheduleResponse {
	result := r.GetSchedule()
	out := &v1.PutScheduleResponse{
		Change: v1.ScheduleChange(result.GetChange()), Normal: ScheduleAnswer(normal), Position: PositionOf(r), Status: StoredStatus(normal.GetName(), result),
	}
	out.Status.Schedule = out.Normal
	out.Status.Next = make(explain.Zones).Instant(normal.GetZone(), result.GetNextMs())
	return out
}

// StatusAnswer is a schedule as it is.
func StatusAnswer(view fsm.ScheduleView, in explain.Zones) *v1.ScheduleStatus {
	r := view.Record
	out := &v1.ScheduleStatus{
		Schedule: ScheduleAnswer(r.GetSchedule()), Revision: r.GetRevision(), Paused: r.GetPaused(), NextMs: r.GetNextMs(), OffsetMs: r.GetOffsetMs(),
		CreatedMs: r.GetCreatedMs(), ChangedMs: r.GetChangedMs(), Instances: int32(view.Instances), Waiting: int32(view.Waiting),
		Totals: scheduleTotalsAnswer(r.GetTotals()), LastStartMs: r.GetLastStartMs(), LastEndMs: r.GetLastEndMs(), LastJob: r.GetLastJob(),
		LastState: v1.JobState(r.GetLastState()), FailedInARow: r.GetFailedInARow(),
	}
	out.Next = in.Instant(r.GetSchedule().GetZone(), r.GetNextMs())
	return out
}

// ListedStatus leaves out a long payload.
func ListedStatus(view fsm.ScheduleView, in explain.Zones) *v1.ScheduleStatus {
	out := StatusAnswer(view, in)
	if len(view.Record.GetSchedule().GetTemplate().GetPayload()) > listedPayloadBytes {
		out.Schedule.Job.Payload = nil
	}
	return out
}

func scheduleTotalsAnswer(t *logv1.ScheduleTotals) *v1.ScheduleTotals {
	out := &v1.ScheduleTotals{
		Fired: t.GetFired(), Missed: t.GetMissed(), Skipped: t.GetSkipped(), Coalesced: t.GetCoalesced(),
		Triggered: t.GetTriggered(), Backfilled: t.GetBackfilled(), LastLateMs: t.GetLastLateMs(), MostLateMs: t.GetMostLateMs(),
	}
	if t.GetFired() > 0 {
		out.MeanLateMs = t.GetSumLateMs() / int64(t.GetFired())
	}
	return out
}

func TickAnswer(tick *logv1.TickRecord, of *explain.History) *v1.Tick {
	return &v1.Tick{
		Number: tick.GetNumber(), Result: explain.TickResult(tick.GetResult()), Reason: explain.TickReason(tick.GetReason()),
		FirstFireMs: tick.GetFirstMs(), LastFireMs: tick.GetLastMs(), Count: tick.GetCount(), More: tick.GetMore(),
		AtMs: tick.GetAtMs(), LateMs: tick.GetLateMs(), Job: tick.GetJob(), Index: tick.GetIndex(), Text: of.Tick(tick),
	}
}

func WaitingTickAnswer(tick *logv1.WaitingTickRecord) *v1.WaitingTick {
	return &v1.WaitingTick{FireMs: tick.GetFireMs(), Cause: explain.FireCause(tick.GetCause()), DeadlineMs: tick.GetDeadlineMs()}
}

func prerequisitesAnswer(job *logv1.Job) *v1.Prerequisites {
	p := job.GetPrerequisites()
	if p == nil {
		return nil
	}
	return &v1.Prerequisites{
		Total: fsm.TotalOf(p), Unfinished: p.GetUnfinished(),
		Succeeded: p.GetSucceeded(), Failed: p.GetFailed(), TimedOut: p.GetTimedOut(), Cancelled: p.GetCancelled(),
		IsBatch: p.GetIsBatch(), Open: p.GetOpen(), SealByMs: fsm.SealBy(job), Blocked: fsm.IsBlocked(job),
		Cause: p.GetCause(), Source: p.GetSource(),
	}
}

// millionths of the work.
const millionths = 1_000_000

func ProgressFrom(p *v1.Progress) *logv1.Progress {
	if p == nil {
		return nil
	}
	return &logv1.Progress{Ppm: uint32(math.Round(p.GetFraction() * millionths)), Message: p.GetMessage()}
}

func ProgressAnswer(p *logv1.Progress) *v1.Progress {
	if p == nil {
		return nil
	}
	return &v1.Progress{Fraction: float64(p.GetPpm()) / millionths, Message: p.GetMessage(), AtMs: p.GetAtMs()}
}
