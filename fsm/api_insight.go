package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Insight is a read-only view of the state at one log index, for queries that take longer than Apply
// can wait. One caller at a time may use it, concurrently with Apply. Messages that it returns or
// visits can be shared with the state, and must not be changed.
type Insight struct{ impl any } // *insight

// Reasons explains what blocks many jobs of one Insight, and computes what they have in common once.
type Reasons struct{ impl any } // *reasons

// RetryOrder divides one page of a bulk retry into commands. It adds the prerequisites that the
// filter matches on later pages, and puts every job after its prerequisites.
type RetryOrder struct{ impl any } // *retryOrder

// RepairPlan is the dry run of a repair. It does not check quotas or rights.
type RepairPlan struct {
	RepairReport     // updated by Add
	impl         any // *repairPlan
}

// Insight returns a copy-on-write view of the state, which takes microseconds. It must not run
// concurrently with Apply, Snapshot or another Insight.
//
//go:noinline
func (m *Machine) Insight() *Insight { return &Insight{m.impl.(*machine).Insight()} }

// Index returns the log index of the view.
//
//go:noinline
func (i *Insight) Index() uint64 { return i.impl.(*insight).Index() }

// Epoch returns the epoch of the view.
//
//go:noinline
func (i *Insight) Epoch() uint32 { return i.impl.(*insight).Epoch() }

// Clock returns the machine's wall clock in Unix milliseconds.
//
//go:noinline
func (i *Insight) Clock() int64 { return i.impl.(*insight).Clock() }

// Pace makes searches, counts and Usage call f at short intervals, so that f can delay them. Once f
// returns false, they all return early, with results that must be discarded.
//
//go:noinline
func (i *Insight) Pace(f func() (more bool)) { i.impl.(*insight).Pace(f) }

// Looks returns the work that searches, counts and Usage have done so far, in jobs read.
//
//go:noinline
func (i *Insight) Looks() int { return i.impl.(*insight).Looks() }

// One job.

// Job returns a job, and whether it exists.
//
//go:noinline
func (i *Insight) Job(id JobID) (*logv1.Job, bool) { return i.impl.(*insight).Job(id) }

// JobWithoutPayload is Job without reading from disk, so the job may lack its payload and result.
// It returns nil if there is no such job.
//
//go:noinline
func (i *Insight) JobWithoutPayload(id JobID) *logv1.Job {
	return i.impl.(*insight).JobWithoutPayload(id)
}

// Current returns the job that a retry, cancel or seal of this ID applies to. It may lack its
// payload and result.
//
//go:noinline
func (i *Insight) Current(id JobID) (*logv1.Job, bool) { return i.impl.(*insight).Current(id) }

// LatestRetry returns the newest retry of a job, also through retries of retries, or nil if none is
// stored. It may lack its payload and result.
//
//go:noinline
func (i *Insight) LatestRetry(id JobID) *logv1.Job { return i.impl.(*insight).LatestRetry(id) }

// PlanRetry is the dry run of a retry that is not a repair. It calls child, unless that is nil, for each
// descendant that would be retried when its parent enqueues it again.
//
//go:noinline
func (i *Insight) PlanRetry(r *logv1.Retry, child func(*logv1.Job)) (RetryPlan, *logv1.Refusal) {
	return i.impl.(*insight).PlanRetry(r, child)
}

// SkippedPrerequisites returns RetryPlan.Skipped for a job.
//
//go:noinline
func (i *Insight) SkippedPrerequisites(j *logv1.Job) []*logv1.Job {
	return i.impl.(*insight).SkippedPrerequisites(j)
}

// Steps returns a job's history, oldest first. It is empty if none was kept or the job is unknown.
//
//go:noinline
func (i *Insight) Steps(id JobID) *logv1.Steps { return i.impl.(*insight).Steps(id) }

// Line returns the line that gave a job its live or last claim: that of its queue, or "*". It is
// empty if that is unknown or there was no claim.
//
//go:noinline
func (i *Insight) Line(j *logv1.Job) string { return i.impl.(*insight).Line(j) }

// Why explains a job: its history and, if it is waiting, its position, what blocks it, and the
// smallest change that would start it. It returns false for an unknown job. Every node returns the
// same answer at the same index.
//
// The answer assumes that each claim's job ends well before the next claim, and that nothing else
// happens: no enqueue, cancel or change of settings, no schedule fires, no other worker claims, no
// lease or job expires, no other job becomes due, and no other coordinator releases its next job.
// Jobs of the job's own coordinator use no turns of users when they end. A scheduled job joins
// behind all jobs that are pending at its priority now. A raised limit or a resumed queue admits
// other jobs too, and they are counted.
//
// WhyAnswer.Lines describes a lane that takes only from that line, without a memory limit, of a
// worker that serves all users and kinds and is excluded from no job. WhyAnswer.Start describes the
// lane with the fewest waits and ended claims; ties go to the fewest claims ahead, then the older
// session, then the lower lane. Claims ahead are counted for up to eight lanes, the first of each
// group of similar ones.
//
// It costs one pass each over the waiting jobs, the live claims and the sessions, and then one step
// per user for each lane that it compares.
//
//go:noinline
func (i *Insight) Why(id JobID) (*WhyAnswer, bool) { return i.impl.(*insight).Why(id) }

// Searches.

// Search returns the first page of the matching jobs. It looks at 1,000,000 jobs at most, so a page
// can be short or empty and still have a next one.
//
//go:noinline
func (i *Insight) Search(f JobFilter) (page Page) { return i.impl.(*insight).Search(f) }

// Each passes the jobs of a page to take, which returns false to end the page with that job. A
// message may lack its payload and result, is valid only during the call, and must not be changed. Each
// ignores JobFilter.Limit, and returns Page.Next.
//
//go:noinline
func (i *Insight) Each(f JobFilter, take func(*logv1.Job) (more bool)) (next JobID) {
	return i.impl.(*insight).Each(f, take)
}

// Jobs is Search with the payloads and results. It returns the jobs and Page.Next.
//
//go:noinline
func (i *Insight) Jobs(f JobFilter) (list []*logv1.Job, next JobID) {
	return i.impl.(*insight).Jobs(f)
}

// CountPage counts the matches among the first JobFilter.MaxLooked jobs. next is as in Page.
//
//go:noinline
func (i *Insight) CountPage(f JobFilter) (n uint64, next JobID) {
	return i.impl.(*insight).CountPage(f)
}

// Count counts the matching jobs, however many there are.
//
//go:noinline
func (i *Insight) Count(f JobFilter) (total uint64) { return i.impl.(*insight).Count(f) }

// Ended visits the jobs that finished at or after fromMs and before beforeMs, in that order. A
// message may lack its payload and result, and is valid only during the call.
//
//go:noinline
func (i *Insight) Ended(fromMs, beforeMs int64, visit func(*logv1.Job)) {
	i.impl.(*insight).Ended(fromMs, beforeMs, visit)
}

// Queues, schedules and usage.

// QueueUsers lists, by name, a page of the users with pending or running jobs in a queue, starting
// after a name. A limit below 2 counts as 2. next is the after of the following page, or empty
// after the last. ok is false for an unknown queue. It reads every waiting user, every live claim,
// and the jobs of the page's users.
//
//go:noinline
func (i *Insight) QueueUsers(queue, after string, limit int) (users []QueueUser, next string, ok bool) {
	return i.impl.(*insight).QueueUsers(queue, after, limit)
}

// OldestOf fills in how long the oldest job of each of these users of a queue has waited. It reads
// each group of similar jobs once.
//
//go:noinline
func (i *Insight) OldestOf(queue string, users []QueueUser) {
	i.impl.(*insight).OldestOf(queue, users)
}

// Instances lists up to limit unfinished jobs of a schedule: those with a claim, oldest first, and
// then the waiting ones, newest first. It reads every live claim, and up to 1,000,000 unfinished
// jobs.
//
//go:noinline
func (i *Insight) Instances(name string, limit int) (list []*logv1.Job) {
	return i.impl.(*insight).Instances(name, limit)
}

// Missed lists, by name, the schedules that missed their newest fire time, and those whose kept
// ticks show a miss since sinceMs. owned selects users, or all if it is nil. It reads each
// schedule.
//
//go:noinline
func (i *Insight) Missed(sinceMs int64, owned func(user string) bool) (list []MissedTimes) {
	return i.impl.(*insight).Missed(sinceMs, owned)
}

// Refused lists the jobs that back off because they keep being rate limited while others succeed.
//
//go:noinline
func (i *Insight) Refused() []RefusedJob { return i.impl.(*insight).Refused() }

// StepWaits lists the running jobs whose next step waits for a limit, oldest claim first.
//
//go:noinline
func (i *Insight) StepWaits() []StepWait { return i.impl.(*insight).StepWaits() }

// FailingSchedules lists the schedules that are not paused and have failed at least n times in a
// row.
//
//go:noinline
func (i *Insight) FailingSchedules(n uint64) (list []FailingSchedule) {
	return i.impl.(*insight).FailingSchedules(n)
}

// CoordinatorHas reports whether visible is true for the running job of a coordinator, or for one
// that waits in it.
//
//go:noinline
func (i *Insight) CoordinatorHas(name string, visible func(queue, user, kind string) bool) bool {
	return i.impl.(*insight).CoordinatorHas(name, visible)
}

// Usage is [Machine.Limits] with the largest holders: up to top users and top keys for each bound.
// It costs one pass over the state.
//
//go:noinline
func (i *Insight) Usage(top int) []LimitUsage { return i.impl.(*insight).Usage(top) }

// Why many jobs wait.

// Reasons prepares to explain many jobs. It costs one pass over the live claims and one over the
// sessions, and later one over the workers for each group of similar jobs.
//
//go:noinline
func (i *Insight) Reasons() *Reasons { return &Reasons{i.impl.(*insight).Reasons()} }

// Of returns what blocks a waiting job, as Why does, but without the jobs ahead, its history or
// suggested changes. WhyAnswer.Lane is a lane that could take the job, or nil if none can until
// something changes. Of returns nil if the job is not waiting.
//
//go:noinline
func (r *Reasons) Of(id JobID) *WhyAnswer { return r.impl.(*reasons).Of(id) }

// Bulk retries and repairs.

// RetryOrder returns the order for a page that the filter has found. f.Skip must exclude retried
// jobs.
//
//go:noinline
func (i *Insight) RetryOrder(f JobFilter, page []uint64) *RetryOrder {
	return &RetryOrder{i.impl.(*insight).RetryOrder(f, page)}
}

// Len returns the number of jobs that Next has not returned or skipped yet.
//
//go:noinline
func (o *RetryOrder) Len() int { return o.impl.(*retryOrder).Len() }

// Next returns the jobs of the next command, or none after the last. It takes the outcomes of the
// previous one, and skips the jobs that wait for one that was refused.
//
//go:noinline
func (o *RetryOrder) Next(previous []*logv1.ManyOutcome) (ids []uint64) {
	return o.impl.(*retryOrder).Next(previous)
}

// Gap reports whether retention or eviction may have deleted jobs that finished in a filter's range.
// It returns the queue whose history is shortest and the time from which on that is complete, or "".
// It considers only the filter's FinishedFrom, Queue, States and Within.
//
//go:noinline
func (i *Insight) Gap(f JobFilter) (queue string, untilMs int64) { return i.impl.(*insight).Gap(f) }

// PlanRepair begins a dry run, to which Add adds jobs. each is called with every job that would be
// retried or copied. That job may lack its payload and result, and must not be changed.
//
//go:noinline
func (i *Insight) PlanRepair(each func(*logv1.Job)) *RepairPlan {
	plan := new(RepairPlan)
	plan.impl = i.impl.(*insight).PlanRepair(&plan.RepairReport, each)
	return plan
}

// Add plans the repair of a job that the caller names, or that a filter selected. It returns why
// that job cannot be repaired, or nil.
//
//go:noinline
func (p *RepairPlan) Add(id JobID, named bool) *logv1.Refusal {
	return p.impl.(*repairPlan).Add(id, named)
}

// Children visits the other jobs that are retried when the parents in the plan enqueue them again. Call it
// after the last Add.
//
//go:noinline
func (p *RepairPlan) Children(visit func(*logv1.Job)) { p.impl.(*repairPlan).Children(visit) }

// Jobs returns the jobs that Next has not returned yet. The slice must not be changed.
//
//go:noinline
func (o *RetryOrder) Jobs() []uint64 { return o.impl.(*retryOrder).Jobs() }
