package explain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Why a job is where it is. It is made of what the machine answered and of nothing else: equal at the same index on every node.
func Why(a *fsm.WhyAnswer) *v1.WhyResponse {
	out := &v1.WhyResponse{
		Id: a.Job.GetId(), User: a.Job.GetUser(), State: v1.JobState(a.Job.GetState()), Index: a.Index, ClockMs: a.ClockMs,
		Summary: summaryText(a), Lane: laneAnswer(a.Lane), StepsDropped: a.Steps.GetDropped(), Estimated: a.Estimated,
		BlockedBy: a.BlockedBy.GetId(), NeedsRetry: idsOf(a.NeedsRetry),
	}
	for _, line := range a.Lines {
		out.Lines = append(out.Lines, lineAnswer(line))
	}
	for _, c := range a.Constraints {
		out.Constraints = append(out.Constraints, &v1.Constraint{
			Kind: v1.ConstraintKind(c.Kind), Queue: c.Queue, User: c.User, Lane: laneAnswer(c.Lane), Value: c.Value, Most: c.Most, UntilMs: c.UntilMs,
			Text: constraintText(a, c), Coordinator: c.Coordinator, BusyJob: uint64(c.Busy), HeadJob: uint64(c.Head), More: c.More,
			JobKind: c.JobKind, Resource: c.Resource, Limit: c.Limit, PerUser: c.PerUser, LimitKey: c.LimitKey, PeriodMs: c.PeriodMs, Affinity: c.Affinity,
			Jobs: awaitedJobs(a, c), Signal: c.Signal,
		})
	}
	for _, c := range a.Start {
		out.Start = append(out.Start, &v1.Change{
			Kind: v1.ChangeKind(c.Kind), Queue: c.Queue, User: c.User, Value: c.Value, UntilMs: c.UntilMs, Text: changeText(a, c),
			Coordinator: c.Coordinator, More: c.More, JobKind: c.JobKind, Resource: c.Resource, Limit: c.Limit, PerUser: c.PerUser, LimitKey: c.LimitKey,
			Signal: c.Signal,
		})
	}
	for i, step := range a.Steps.GetSteps() {
		out.Steps = append(out.Steps, stepAnswer(a, i, step))
	}
	return out
}

func lineAnswer(line fsm.LinePlace) *v1.LinePlace {
	out := &v1.LinePlace{
		Line: line.Line, Mode: line.Mode.String(), UserPosition: line.UserPosition, UserWaiting: line.UserWaiting,
		Ahead: line.Ahead, Waiting: line.Waiting, UsersAhead: line.UsersAhead, Estimated: line.Estimated,
	}
	for _, user := range line.Users {
		out.Users = append(out.Users, &v1.UserAhead{User: user.User, Jobs: user.Jobs})
	}
	return out
}

func stepAnswer(a *fsm.WhyAnswer, i int, step *logv1.Step) *v1.Step {
	return &v1.Step{
		Rule: ruleName(step.GetKind()), Index: step.GetIndex(), AtMs: step.GetAtMs(), Worker: step.GetWorker(), Lane: step.GetLane(),
		Fence: step.GetFence(), Attempt: step.GetAttempt(), UntilMs: step.GetUntilMs(), Text: stepText(a, i, step) + inStepText(step), By: step.GetBy(),
	}
}

// summaryText explains a job in one sentence.
func summaryText(a *fsm.WhyAnswer) string {
	job := a.Job
	at := instantText(job.GetFinishedMs(), a.ClockMs)
	switch job.GetState() {
	case logv1.State_STATE_SCHEDULED:
		return scheduledText(a) + failedStepText(a) + notesText(a)
	case logv1.State_STATE_PENDING:
		return pendingText(a) + failedStepText(a) + notesText(a)
	case logv1.State_STATE_RUNNING:
		return fmt.Sprintf("Job %d is running on worker %s lane %d (attempt %d). It has run for %s, since %s.", job.GetId(), job.GetWorker(), job.GetLane(),
			job.GetAttempt(), spanText(a.ClockMs-job.GetStartedMs()), instantText(job.GetStartedMs(), a.ClockMs)) +
			runningStepsText(a) + stepWaitText(a)
	case logv1.State_STATE_SUCCEEDED:
		return fmt.Sprintf("Job %d succeeded at %s on worker %s. Attempt %d ran for %s.", job.GetId(), at, job.GetWorker(),
			job.GetAttempt(), spanText(job.GetFinishedMs()-job.GetStartedMs()))
	case logv1.State_STATE_FAILED, logv1.State_STATE_TIMED_OUT:
		verb := "failed"
		if job.GetState() == logv1.State_STATE_TIMED_OUT {
			verb = "timed out"
		}
		return fmt.Sprintf("Job %d %s at %s%s.%s", job.GetId(), verb, at, endText(a), failedStepText(a)+nextStepText(a))
	case logv1.State_STATE_CANCELLED:
		return fmt.Sprintf("Job %d was cancelled at %s%s.%s", job.GetId(), at, cancelledText(a), failedStepText(a)+nextStepText(a))
	}
	return fmt.Sprintf("Job %d is in a state that this version does not recognize (%d).", job.GetId(), job.GetState())
}

func scheduledText(a *fsm.WhyAnswer) string {
	if fsm.IsBlocked(a.Job) {
		return blockedText(a)
	}
	if fsm.IsSuspended(a.Job) {
		return suspendedText(a)
	}
	why := ""
	steps := a.Steps.GetSteps()
	for len(steps) > 0 && steps[len(steps)-1].GetKind() == logv1.StepKind_STEP_KIND_PRIORITY_CHANGED {
		steps = steps[:len(steps)-1]
	}
	if len(steps) > 0 {
		switch steps[len(steps)-1].GetKind() {
		case logv1.StepKind_STEP_KIND_RESCHEDULED:
			why = ", because it was rescheduled"
		case logv1.StepKind_STEP_KIND_FAILED_RETRY:
			why = ", before its next attempt"
		case logv1.StepKind_STEP_KIND_SNOOZED:
			why = ", because its worker snoozed it"
		case logv1.StepKind_STEP_KIND_RATE_LIMITED:
			why = ", because its worker was rate limited"
		}
	}
	if why == "" && a.Job.GetAttempt() == 0 && a.Job.GetLimits().GetDebounceMs() > 0 {
		why = ", or longer if a duplicate arrives (debounce)"
	}
	return fmt.Sprintf("Job %d is scheduled and waits %s%s.", a.Job.GetId(), untilText(a.Job.GetDueMs(), a.ClockMs), why)
}

func pendingText(a *fsm.WhyAnswer) string {
	wait := waitText(a)
	switch {
	case wait == "" && a.Lane != nil:
		return fmt.Sprintf("Job %d is pending and is next in line for %s. "+
			"If it does not start, that worker is not asking for jobs, for example because its model server is down; see its log.", a.Job.GetId(), laneText(a.Lane))
	case wait == "":
		return fmt.Sprintf("Job %d is pending, and nothing blocks it.", a.Job.GetId())
	}
	return fmt.Sprintf("Job %d is pending: %s.", a.Job.GetId(), wait)
}

// endText is the step that ended a job, after a colon; empty when it is not known.
func endText(a *fsm.WhyAnswer) string {
	steps := a.Steps.GetSteps()
	for i := len(steps) - 1; i >= 0; i-- {
		switch steps[i].GetKind() {
		case logv1.StepKind_STEP_KIND_FAILED, logv1.StepKind_STEP_KIND_DISCARDED, logv1.StepKind_STEP_KIND_LEASE_ENDED,
			logv1.StepKind_STEP_KIND_RUN_LIMIT, logv1.StepKind_STEP_KIND_WORKER_GONE, logv1.StepKind_STEP_KIND_EXPIRED,
			logv1.StepKind_STEP_KIND_NEVER_SEALED:
			return ": " + stepText(a, i, steps[i])
		}
	}
	return ""
}

// ruleName of a step, as docs/explain-codes.md lists them.
func ruleName(kind logv1.StepKind) string {
	return strings.ToLower(strings.TrimPrefix(kind.String(), "STEP_KIND_"))
}

// stepText tells the step at position i of the past.
func stepText(a *fsm.WhyAnswer, i int, step *logv1.Step) string {
	worker := "worker " + step.GetWorker()
	if step.GetWorker() == "" {
		worker = "the worker"
	}
	attempt := fmt.Sprintf("attempt %d", step.GetAttempt())
	const again, last = "; the job will be retried", "; the job is not retried"
	switch step.GetKind() {
	case logv1.StepKind_STEP_KIND_ENQUEUED:
		if parent := a.Job.GetResume().GetParent(); parent != 0 && a.Job.GetRetryOf() == 0 {
			return fmt.Sprintf("enqueued%s as the child %q of job %d", byText(step.GetBy()), a.Job.GetResume().GetName(), parent)
		}
		return "enqueued" + byText(step.GetBy())
	case logv1.StepKind_STEP_KIND_DELAYED:
		return "enqueued" + byText(step.GetBy()) + ", delayed until " + instantText(step.GetUntilMs(), a.ClockMs)
	case logv1.StepKind_STEP_KIND_DUE:
		if step.GetReason() == logv1.Reason_REASON_QUOTA_EXCEEDED {
			return "its wait for room under a quota ended, and the job is now pending"
		}
		return "became due and is now pending"
	case logv1.StepKind_STEP_KIND_CLAIMED:
		return fmt.Sprintf("claimed by %s lane %d, %s", worker, step.GetLane(), attempt)
	case logv1.StepKind_STEP_KIND_SUCCEEDED:
		return attempt + " succeeded on " + worker
	case logv1.StepKind_STEP_KIND_FAILED_RETRY:
		if step.GetUntilMs() > step.GetAtMs() {
			return fmt.Sprintf("%s failed on %s; retry after %s, at %s", attempt, worker,
				spanText(step.GetUntilMs()-step.GetAtMs()), instantText(step.GetUntilMs(), a.ClockMs))
		}
		return attempt + " failed on " + worker + again
	case logv1.StepKind_STEP_KIND_FAILED:
		return attempt + " failed on " + worker + ", and no attempts are left"
	case logv1.StepKind_STEP_KIND_DISCARDED:
		return attempt + " failed on " + worker + ", which marked the failure as permanent"
	case logv1.StepKind_STEP_KIND_SNOOZED:
		return worker + " snoozed the job until " + instantText(step.GetUntilMs(), a.ClockMs) + "; this does not count toward max_attempts"
	case logv1.StepKind_STEP_KIND_RATE_LIMITED:
		return worker + " was rate limited and paused the job's limit until " + instantText(step.GetUntilMs(), a.ClockMs) +
			"; the job keeps its place in line, and this does not count toward max_attempts"
	case logv1.StepKind_STEP_KIND_RELEASED:
		return worker + " released the job, which keeps its place in line; this does not count toward max_attempts"
	case logv1.StepKind_STEP_KIND_LEASE_ENDED_RETRY:
		return "the lease of " + worker + " expired without a heartbeat during " + attempt + again
	case logv1.StepKind_STEP_KIND_LEASE_ENDED:
		return "the lease of " + worker + " expired without a heartbeat during " + attempt + last
	case logv1.StepKind_STEP_KIND_RUN_LIMIT_RETRY:
		return attempt + " on " + worker + " reached its time limit (max_run)" + again
	case logv1.StepKind_STEP_KIND_RUN_LIMIT:
		return attempt + " on " + worker + " reached its time limit (max_run)" + last
	case logv1.StepKind_STEP_KIND_WORKER_GONE_RETRY:
		return attempt + " was lost: a new process took over the name of " + worker + again
	case logv1.StepKind_STEP_KIND_WORKER_GONE:
		return attempt + " was lost: a new process took over the name of " + worker + last
	case logv1.StepKind_STEP_KIND_CANCELLED:
		return "cancelled" + byText(step.GetBy())
	case logv1.StepKind_STEP_KIND_LET_GO:
		return worker + " released the cancelled job, which freed its slot"
	case logv1.StepKind_STEP_KIND_RETRIED_BY_HAND:
		return retriedText(a, i) + byText(step.GetBy())
	case logv1.StepKind_STEP_KIND_RUN_NOW:
		if wasBlockedAt(a, i) {
			return "delay ended" + byText(step.GetBy()) + "; the job still waits for its prerequisites"
		}
		return "set to run now" + byText(step.GetBy())
	case logv1.StepKind_STEP_KIND_RESCHEDULED:
		return "rescheduled" + byText(step.GetBy()) + " to start at " + instantText(step.GetUntilMs(), a.ClockMs)
	case logv1.StepKind_STEP_KIND_PRIORITY_CHANGED:
		return fmt.Sprintf("priority set to %d%s", step.GetPriority(), byText(step.GetBy()))
	case logv1.StepKind_STEP_KIND_FIRED:
		return firedText(a, step)
	case logv1.StepKind_STEP_KIND_EXPIRED:
		return "expired, because no further attempt could start before its deadline (start_within)"
	}
	if text, known := dependencyStepText(a, step); known {
		return text
	}
	if text, known := resumeStepText(a, step); known {
		return text
	}
	return "a step that this version does not recognize (" + ruleName(step.GetKind()) + ")"
}

// byText names who did it, if that is known.
func byText(by string) string {
	if by == "" {
		return ""
	}
	return " by " + by
}

// retriedText: the first step of a new job, or the last one of the job that it runs again.
func retriedText(a *fsm.WhyAnswer, i int) string {
	if i == 0 && a.Job.GetRetryOf() != 0 {
		return "enqueued as a manual retry of job " + strconv.FormatUint(a.Job.GetRetryOf(), 10)
	}
	return "retried manually as job " + strconv.FormatUint(a.Job.GetRetriedAs(), 10)
}

// firedText is the first step of a job that a schedule made.
func firedText(a *fsm.WhyAnswer, step *logv1.Step) string {
	schedule, at := "schedule "+a.Job.GetSchedule(), instantText(step.GetUntilMs(), a.ClockMs)
	if a.Job.GetSchedule() == "" {
		schedule = "a schedule"
	}
	switch a.Job.GetFireCause() {
	case logv1.FireCause_FIRE_CAUSE_CATCH_UP:
		return "fired by " + schedule + " for " + at + ", to catch up"
	case logv1.FireCause_FIRE_CAUSE_BACKFILL:
		return "fired by " + schedule + " for " + at + ", in a backfill"
	case logv1.FireCause_FIRE_CAUSE_TRIGGER:
		return schedule + " was triggered manually at " + at
	}
	return "fired by " + schedule + " for " + at
}

// constraintText says what binds, with the numbers.
func constraintText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	switch c.Kind {
	case fsm.BoundScheduled:
		return "it is delayed " + untilText(c.UntilMs, a.ClockMs)
	case fsm.BoundDependency:
		return dependencyText(a, c)
	case fsm.BoundChildren:
		return childrenText(a, c)
	case fsm.BoundSignal:
		return signalText(a, c)
	case fsm.BoundNoResumingWorker:
		return fmt.Sprintf("it uses checkpoints, and no live worker that handles kind %q in queue %s can resume jobs", c.JobKind, c.Queue)
	case fsm.BoundQueuePaused:
		return "queue " + c.Queue + " is paused"
	case fsm.BoundQueueLimit:
		return fmt.Sprintf("queue %s is running %d of at most %d jobs (max_running)", c.Queue, c.Value, c.Most)
	case fsm.BoundUserQueueLimit:
		return fmt.Sprintf("%s is running %d of at most %d jobs in queue %s (the queue's max_running_per_user)", userText(c.User), c.Value, c.Most, c.Queue)
	case fsm.BoundUserLimit:
		return fmt.Sprintf("%s is running %d of at most %d jobs across all queues (the cluster's max_running_per_user)", userText(c.User), c.Value, c.Most)
	case fsm.BoundNoLane:
		return fmt.Sprintf("no live worker has a lane for queue %s and %s", c.Queue, userText(c.User))
	case fsm.BoundNoHandler:
		return fmt.Sprintf("no live worker with a lane for queue %s and %s handles jobs of kind %q", c.Queue, userText(c.User), c.JobKind)
	case fsm.BoundLaneFull:
		return fmt.Sprintf("%s is full (%d of %d slots in use)", laneText(c.Lane), c.Value, c.Most)
	case fsm.BoundLaneMemory:
		if tooSmall(c) {
			return fmt.Sprintf("%s is too small: the job needs %s, and the lane has %s in total", laneText(c.Lane), memoryText(c.Value),
				memoryText(int64(c.Lane.Spec.GetMemoryBytes())))
		}
		return fmt.Sprintf("%s has %s free, but the job needs %s", laneText(c.Lane), memoryText(c.Most), memoryText(c.Value))
	case fsm.BoundWorkerExcluded:
		return workerText(c.Lane) + " failed or lost this job and is excluded " + untilText(c.UntilMs, a.ClockMs) + ", as long as another worker could run it"
	case fsm.BoundWorkerDraining:
		return workerText(c.Lane) + " is draining and accepts no new jobs"
	case fsm.BoundBehind:
		return behindText(a, c)
	case fsm.BoundCoordinator:
		return sequenceText(c)
	case fsm.BoundWorkerResource:
		return resourceText(c)
	case fsm.BoundHeldForOther:
		return fmt.Sprintf("%s holds room for job %d, which other jobs would keep passing", workerText(c.Lane), c.Head)
	case fsm.BoundWorkerBackoff:
		return backoffText(a, c)
	case fsm.BoundHold:
		return laneText(c.Lane) + " holds room for it and starts it as soon as it can"
	case fsm.BoundLimitRunning:
		return fmt.Sprintf("%s is running %d of at most %d jobs (max_running)", boundGate(c), c.Value, c.Most)
	case fsm.BoundLimitRate:
		return limitRateText(a, c)
	case fsm.BoundLimitPaused:
		return limitPausedText(a, c)
	case fsm.BoundLimitHeld:
		return limitHeldText(a, c)
	case fsm.BoundAffinity:
		return fmt.Sprintf("%s is not warm for affinity %q, and lane %d can prefer jobs for what it has loaded %s (affinity_wait)", workerText(c.Lane),
			c.Affinity, laneAnswer(c.Lane).GetLane(), untilText(c.UntilMs, a.ClockMs))
	}
	return fmt.Sprintf("a constraint that this version does not recognize (%d)", c.Kind)
}

// tooSmall: the lane has too little memory or too few resources for the job even when the worker runs nothing.
func tooSmall(c fsm.Constraint) bool {
	return c.Kind == fsm.BoundLaneMemory && c.Lane != nil && uint64(c.Value) > c.Lane.Spec.GetMemoryBytes() ||
		c.Kind == fsm.BoundWorkerResource && c.Value > c.Idle
}

// behindText names the users when the jobs ahead are those of a line that is shown.
func behindText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	jobs := countText(c.Value, "job", "jobs")
	for _, line := range a.Lines {
		if line.Ahead == uint64(c.Value) && line.UsersAhead > 0 {
			jobs += " from " + countText(line.UsersAhead, "user", "users")
			break
		}
	}
	verb := " are ahead of it"
	if c.Value == 1 {
		verb = " is ahead of it"
	}
	if c.Lane != nil {
		return jobs + verb + " in " + laneText(c.Lane)
	}
	return jobs + verb
}

// sequenceText says which jobs of the coordinator go first.
func sequenceText(c fsm.Constraint) string {
	var parts []string
	if c.Busy != 0 {
		parts = append(parts, fmt.Sprintf("is running job %d", c.Busy))
	}
	if c.Value > 0 {
		first := countText(c.Value, "job", "jobs")
		if c.More {
			first = fmt.Sprintf("more than %s", first)
		}
		parts = append(parts, fmt.Sprintf("has %s ahead of this one, starting with job %d", first, c.Head))
	}
	return "coordinator " + c.Coordinator + " " + strings.Join(parts, " and ")
}

// changeText says what would have to change.
func changeText(a *fsm.WhyAnswer, c fsm.Change) string {
	switch c.Kind {
	case fsm.ChangeWait:
		if c.Limit != "" {
			return fmt.Sprintf("wait %s, when %s admits a job", untilText(c.UntilMs, a.ClockMs), changedGate(c))
		}
		return "wait " + untilText(c.UntilMs, a.ClockMs)
	case fsm.ChangePrerequisites:
		if c.Value == 0 {
			return "wait " + holdText(a)
		}
		return countText(c.Value, "prerequisite", "prerequisites") + " must finish"
	case fsm.ChangeChildren:
		if quota := awaitedQuota(a); quota != "" {
			return "other jobs must finish, or an operator must raise " + quota
		}
		return countText(c.Value, "child", "children") + " must finish"
	case fsm.ChangeSignal:
		return fmt.Sprintf("send the signal (%s), or wait until it times out at %s", signalCommand(a, c.Signal), instantText(c.UntilMs, a.ClockMs))
	case fsm.ChangeAddResumingWorker:
		return fmt.Sprintf("upgrade or start a worker that handles kind %q in queue %s, with an SDK that supports resumable jobs", c.JobKind, c.Queue)
	case fsm.ChangeSealBatch:
		return fmt.Sprintf("seal the batch (fairlane job seal %d)", a.Job.GetId())
	case fsm.ChangeRaiseLimit:
		return raiseLimitText(c)
	case fsm.ChangeResumeLimit:
		return fmt.Sprintf("resume %s (%s)", changedGate(c), changedGate(c).command("resume"))
	case fsm.ChangeResumeQueue:
		return fmt.Sprintf("resume queue %s (fairlane queue resume %s)", c.Queue, c.Queue)
	case fsm.ChangeRaiseQueueLimit:
		return fmt.Sprintf("raise max_running of queue %s to %d (fairlane queue set %s --max-running %d), or wait for one of its jobs to finish", c.Queue, c.Value, c.Queue, c.Value)
	case fsm.ChangeRaiseUserQueueLimit:
		return fmt.Sprintf("raise max_running_per_user of queue %s to %d (fairlane queue set %s --max-running-per-user %d), or wait for a job of %s in that queue to finish",
			c.Queue, c.Value, c.Queue, c.Value, userText(c.User))
	case fsm.ChangeRaiseUserLimit:
		return fmt.Sprintf("raise the cluster's max_running_per_user to %d (fairlane cluster settings set max_running_per_user=%d), or wait for a job of %s to finish",
			c.Value, c.Value, userText(c.User))
	case fsm.ChangeAddLane:
		return addLaneText(a.Job, c)
	case fsm.ChangeAddHandler:
		return fmt.Sprintf("start a worker that handles kind %q, with a lane that serves queue %s and %s", c.JobKind, c.Queue, userText(c.User))
	case fsm.ChangeFreeSlot:
		return countText(c.Value, "job", "jobs") + " on " + laneName(a.Lane) + " must finish"
	case fsm.ChangeFreeMemory:
		return memoryText(c.Value) + " more memory must become free in " + laneName(a.Lane)
	case fsm.ChangeFreeResource:
		return "another " + amountText(c.Resource, c.Value) + " must become free on " + workerText(a.Lane)
	case fsm.ChangeHoldEnds:
		return "the job for which " + workerText(a.Lane) + " holds room must start"
	case fsm.ChangeClaimsAhead:
		return laneName(a.Lane) + " must claim " + countText(c.Value, "other job", "other jobs") + " first"
	case fsm.ChangeCoordinator:
		jobs := countText(c.Value, "job", "jobs")
		if c.More {
			jobs = "more than " + jobs
		}
		return jobs + " of coordinator " + c.Coordinator + " must finish"
	}
	return fmt.Sprintf("a change that this version does not recognize (%d)", c.Kind)
}

// laneBound kinds bind in one lane; the others in all of them.
var laneBound = map[fsm.ConstraintKind]bool{
	fsm.BoundLaneFull: true, fsm.BoundLaneMemory: true, fsm.BoundWorkerExcluded: true, fsm.BoundWorkerDraining: true,
	fsm.BoundWorkerResource: true, fsm.BoundHeldForOther: true, fsm.BoundWorkerBackoff: true, fsm.BoundAffinity: true,
}

// waitText says in a few words what a pending job waits for. What binds everywhere hides what binds in
// single lanes, and many lanes are counted, not named.
func waitText(a *fsm.WhyAnswer) string {
	var everywhere, behind, held []string
	var inLanes []fsm.Constraint
	for _, c := range helpful(a) {
		switch {
		case laneBound[c.Kind]:
			inLanes = append(inLanes, c)
		case c.Kind == fsm.BoundHold:
			held = append(held, constraintText(a, c))
		case c.Kind == fsm.BoundBehind:
			behind = append(behind, constraintText(a, c))
		default:
			everywhere = append(everywhere, constraintText(a, c))
		}
	}
	parts := everywhere
	if len(parts) == 0 {
		parts = laneSummary(a, inLanes)
	}
	if len(behind) > 0 {
		parts = append(parts, behind[0])
	}
	return strings.Join(append(parts, held...), ", and ")
}

// helpful leaves out constraints for whose end it makes no sense to wait: those of a lane that is too
// small for the job. Where no lane can take it, that one is too small is all there is to say.
func helpful(a *fsm.WhyAnswer) (list []fsm.Constraint) {
	small := make(map[*fsm.LaneName]bool)
	for _, c := range a.Constraints {
		if tooSmall(c) {
			small[c.Lane] = true
		}
	}
	for _, c := range a.Constraints {
		if c.Kind == fsm.BoundBehind || c.Lane == nil || !small[c.Lane] || tooSmall(c) && a.Lane == nil {
			list = append(list, c)
		}
	}
	return list
}

// laneSummary says how many lanes or workers bind for each reason, or what the only one does.
func laneSummary(a *fsm.WhyAnswer, inLanes []fsm.Constraint) (parts []string) {
	memory, resources := "lanes have too little free memory", "lanes lack free memory or resources of their workers"
	if a.Lane == nil {
		resources = "lanes belong to workers with less memory or fewer resources than the job needs"
		memory = "lanes have less total memory than the job needs, and no other lane serves it"
	}
	for _, k := range []struct {
		kind fsm.ConstraintKind
		many string
	}{
		{fsm.BoundLaneFull, "lanes are full"},
		{fsm.BoundLaneMemory, memory},
		{fsm.BoundWorkerResource, resources},
		{fsm.BoundHeldForOther, "lanes belong to workers that hold room for other jobs"},
		{fsm.BoundWorkerBackoff, "lanes belong to workers that are backed off after failing such jobs"},
		{fsm.BoundWorkerExcluded, "lanes belong to workers that failed or lost this job"},
		{fsm.BoundWorkerDraining, "lanes belong to draining workers"},
		{fsm.BoundAffinity, "lanes belong to workers that prefer jobs for what they have loaded"},
	} {
		var texts []string
		lanes := make(map[*fsm.LaneName]bool) // one can lack several resources
		for _, c := range inLanes {
			if c.Kind == k.kind {
				texts, lanes[c.Lane] = append(texts, constraintText(a, c)), true
			}
		}
		if len(lanes) > 1 {
			texts = []string{fmt.Sprintf("%d %s", len(lanes), k.many)}
		}
		parts = append(parts, texts...)
	}
	return parts
}

// Decision explains why a lane got this job and no other.
func Decision(d *logv1.DecisionRecord) *v1.Decision {
	return &v1.Decision{
		Index: d.GetIndex(), Place: d.GetPlace(), Fence: d.GetFence(), Job: d.GetJob(), Queue: d.GetQueue(), User: d.GetUser(),
		Worker: d.GetWorker(), Session: d.GetSession(), Lane: d.GetLane(), Line: d.GetLine(), Position: d.GetPosition(), Mode: modeText(d.GetMode()),
		Turn: d.GetTurn(), Priority: d.GetPriority(), JobPlace: d.GetJobPlace(), WaitedMs: d.GetWaitedMs(), OnlyUser: d.GetOnlyUser(),
		AtMs: d.GetAtMs(), Attempt: d.GetAttempt(), Waiting: d.GetWaiting(), Text: decisionText(d),
		AccountMs: d.GetAccountMs(), Bypass: word(d.GetBypass(), "BYPASS_"), BypassedJob: d.GetBypassedJob(),
	}
}

// decisionText says why this job: where in the lane's chain, whose turn, which of the user's jobs, how long it waited and among how many.
func decisionText(d *logv1.DecisionRecord) string {
	place, turn := "first in line", bypassText(d)
	share := fmt.Sprintf("was %s of weighted slot time ahead of the line", spanText(d.GetAccountMs()))
	switch {
	case turn != "":
		place = "in line"
		if d.GetMode() == logv1.Mode_MODE_SHARE && !d.GetOnlyUser() {
			turn += "; " + userText(d.GetUser()) + " " + share
		}
	case d.GetOnlyUser():
		turn = fmt.Sprintf("the worker serves only %s, so turns do not apply", userText(d.GetUser()))
	case d.GetMode() == logv1.Mode_MODE_FIFO:
		turn = "priority and age decide, regardless of user"
	case d.GetMode() == logv1.Mode_MODE_SHARE:
		turn = userText(d.GetUser()) + " had the lowest account, and " + share
	case d.GetTurn() == 0:
		turn = fmt.Sprintf("%s had not had a turn yet", userText(d.GetUser()))
	default:
		turn = fmt.Sprintf("%s had waited longest for a turn (last turn: claim %d)", userText(d.GetUser()), d.GetTurn())
	}
	waited := countText(d.GetWaiting(), "job", "jobs") + " in line"
	return fmt.Sprintf("job %d of %s assigned to worker %s lane %d: it was %s at position %d of the lane, queue %s (%s): %s; priority %d, place %d, waited %s; %s",
		d.GetJob(), userText(d.GetUser()), d.GetWorker(), d.GetLane(), place, d.GetPosition(), d.GetLine(), strings.ReplaceAll(modeText(d.GetMode()), "_", " "),
		turn, d.GetPriority(), d.GetJobPlace(), spanText(d.GetWaitedMs()), waited)
}
