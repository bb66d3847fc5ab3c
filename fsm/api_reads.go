package fsm

// The reads of the live state. They delay Apply, so slow ones belong to Insight.

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Jobs.

// Job returns a job, and whether it exists.
//
//go:noinline
func (m *Machine) Job(id JobID) (*logv1.Job, bool) { return m.impl.(*machine).Job(id) }

// JobWithoutPayload is [Insight.JobWithoutPayload] on the live state.
//
//go:noinline
func (m *Machine) JobWithoutPayload(id JobID) *logv1.Job {
	return m.impl.(*machine).JobWithoutPayload(id)
}

// JobResult returns the result of a job, or nil. It must not be changed.
//
//go:noinline
func (m *Machine) JobResult(id JobID) []byte { return m.impl.(*machine).JobResult(id) }

// JobState returns the state of a job, or STATE_UNSPECIFIED if there is no such job.
//
//go:noinline
func (m *Machine) JobState(id JobID) logv1.State { return m.impl.(*machine).JobState(id) }

// Current is [Insight.Current] on the live state.
//
//go:noinline
func (m *Machine) Current(id JobID) (*logv1.Job, bool) { return m.impl.(*machine).Current(id) }

// Attempts lists the attempts of a job whose steps are still kept, oldest first. It returns nil for
// an unknown job.
//
//go:noinline
func (m *Machine) Attempts(id JobID) (list []Attempt) { return m.impl.(*machine).Attempts(id) }

// Effective returns the retry, lease and timeout options that the current settings give a job, and
// each value that differs from what the job set or inherited. It returns nil for an unknown job.
//
//go:noinline
func (m *Machine) Effective(id JobID) (values *logv1.Limits, adjusted []Adjustment) {
	return m.impl.(*machine).Effective(id)
}

// Output reads up to most bytes of an attempt's output from an offset. Attempt 0 is the newest, and
// an offset beyond the end reads at the end. Its cost is that of the pieces that it returns. It
// returns false for an unknown job.
//
//go:noinline
func (m *Machine) Output(id JobID, attempt int32, offset uint64, most int) (OutputPiece, bool) {
	return m.impl.(*machine).Output(id, attempt, offset, most)
}

// LiveClaim returns the fence of a job's live claim, or 0, and who registered its worker, as
// Command.by.
//
//go:noinline
func (m *Machine) LiveClaim(id JobID) (fence Fence, by string) {
	return m.impl.(*machine).LiveClaim(id)
}

// StepGrant returns how many steps a claim may run, and its job. The grant is nil if the claim has ended.
//
//go:noinline
func (m *Machine) StepGrant(fence Fence) (*logv1.StepGrant, JobID) {
	return m.impl.(*machine).StepGrant(fence)
}

// ClaimedJob returns the job of a live or recent claim, or 0 if the claim is unknown.
//
//go:noinline
func (m *Machine) ClaimedJob(fence Fence) JobID { return m.impl.(*machine).ClaimedJob(fence) }

// Decisions lists why each claim of the entry at an index got its job, in order. oldest and newest
// are the indexes between which this epoch's decisions are kept, or 0 if none is.
//
//go:noinline
func (m *Machine) Decisions(index uint64) (list []*logv1.DecisionRecord, oldest, newest uint64) {
	return m.impl.(*machine).Decisions(index)
}

// Passed lists, by ID, up to limit pending jobs that were skipped because they did not fit.
//
//go:noinline
func (m *Machine) Passed(limit int) (list []PassedJob) { return m.impl.(*machine).Passed(limit) }

// Dependencies, children and repairs.

// Prerequisites visits the stored prerequisites of a job whose origins are above after, in
// ascending order, until visit returns false. For one that was retried, it visits the job that is
// counted. The jobs may lack their payloads and results, and must not be changed. missing counts
// all prerequisites that were deleted. A manual retry has those of its original.
//
//go:noinline
func (m *Machine) Prerequisites(id, after JobID, visit func(*logv1.Job) bool) (missing uint64) {
	return m.impl.(*machine).Prerequisites(id, after, visit)
}

// Dependents is Prerequisites for the current jobs that have this one in their option after.
//
//go:noinline
func (m *Machine) Dependents(id, after JobID, visit func(*logv1.Job) bool) {
	m.impl.(*machine).Dependents(id, after, visit)
}

// Children is Prerequisites for the current jobs of a job's children. If only is not empty, it
// visits just the children with these origins.
//
//go:noinline
func (m *Machine) Children(id, after JobID, only []uint64, visit func(*logv1.Job) bool) (missing uint64) {
	return m.impl.(*machine).Children(id, after, only, visit)
}

// Checkpoints visits the checkpoints of a job from a key on, until visit returns false. A job that
// was replaced has those of its retry. needsRetry is true for a child that enqueuing it again would
// retry.
//
//go:noinline
func (m *Machine) Checkpoints(id JobID, from CheckpointKey, visit func(c *logv1.CheckpointRecord, needsRetry bool) bool) {
	m.impl.(*machine).Checkpoints(id, from, visit)
}

// ListCheckpoints is Checkpoints for a caller that does not need every value. It also lists those that a
// job keeps after it has succeeded.
//
//go:noinline
func (m *Machine) ListCheckpoints(id JobID, from CheckpointKey, visit func(ListedCheckpoint) bool) {
	m.impl.(*machine).ListCheckpoints(id, from, visit)
}

// Repair returns the report of a repair by the number in its result, and whether the repair has
// ended. The report is empty once 1,024 newer repairs have begun.
//
//go:noinline
func (m *Machine) Repair(number uint64) (report RepairReport, ended bool) {
	return m.impl.(*machine).Repair(number)
}

// Queues and users.

// Queue returns a queue with its counts.
//
//go:noinline
func (m *Machine) Queue(name string) (*logv1.Queue, bool) { return m.impl.(*machine).Queue(name) }

// Queues lists all queues by name.
//
//go:noinline
func (m *Machine) Queues() []*logv1.Queue { return m.impl.(*machine).Queues() }

// QueueStatus returns the status of a queue.
//
//go:noinline
func (m *Machine) QueueStatus(name string) (QueueStatus, bool) {
	return m.impl.(*machine).QueueStatus(name)
}

// QueueStatuses lists all queues by name.
//
//go:noinline
func (m *Machine) QueueStatuses() []QueueStatus { return m.impl.(*machine).QueueStatuses() }

// QueueLoads lists the load of all queues by name.
//
//go:noinline
func (m *Machine) QueueLoads() []QueueLoad { return m.impl.(*machine).QueueLoads() }

// Backlog sums the backlogs of the queues that selected accepts, at the cost of one call per queue.
//
//go:noinline
func (m *Machine) Backlog(selected func(queue string) bool) (sum Backlog) {
	return m.impl.(*machine).Backlog(selected)
}

// Own counts the scheduled, pending and running jobs of some users in a queue, or in all queues if
// queue is empty. Running counts live claims, including those of cancelled jobs. It costs one step
// for each queue and user, whatever the number of jobs.
//
//go:noinline
func (m *Machine) Own(queue string, users []string) *logv1.Counts {
	return m.impl.(*machine).Own(queue, users)
}

// OwnWhere is Own for the queues and users that owned selects. It costs one step for each queue,
// and for each user with jobs in it.
//
//go:noinline
func (m *Machine) OwnWhere(queue string, owned func(queue, user string) bool) *logv1.Counts {
	return m.impl.(*machine).OwnWhere(queue, owned)
}

// LatestRetry is Insight.LatestRetry.
//
//go:noinline
func (m *Machine) LatestRetry(id JobID) *logv1.Job { return m.impl.(*machine).LatestRetry(id) }

// RetryingWhere is OwnWhere for retrying jobs.
//
//go:noinline
func (m *Machine) RetryingWhere(queue string, owned func(queue, user string) bool) (count int64) {
	return m.impl.(*machine).RetryingWhere(queue, owned)
}

// UserQuotas lists, by name, up to limit users who have their own settings, starting after a name.
//
//go:noinline
func (m *Machine) UserQuotas(after string, limit int) (list []UserQuota) {
	return m.impl.(*machine).UserQuotas(after, limit)
}

// Demands returns the demand of each queue that has one, at a wall clock time. The cost grows with
// the number of queues and shapes, but not with that of jobs. steps is a measure of that cost.
//
//go:noinline
func (m *Machine) Demands(nowMs int64) (demands map[string]int64, steps int) {
	return m.impl.(*machine).Demands(nowMs)
}

// Pools lists the queues that have a cold start, by name. It costs one pass over the queues.
//
//go:noinline
func (m *Machine) Pools() (list []Pool) { return m.impl.(*machine).Pools() }

// The order of pending jobs.

// OrderOfQueue returns the next jobs, up to n and 1,000, for a lane that takes only this queue,
// from all users and without a memory limit. It assumes that each job ends before the next is
// claimed and that nothing else changes. It returns false for an unknown queue. It needs exclusive
// access, and costs a few microseconds per job.
//
//go:noinline
func (m *Machine) OrderOfQueue(queue string, n int) ([]OrderedJob, bool) {
	return m.impl.(*machine).OrderOfQueue(queue, n)
}

// OrderOfLane is OrderOfQueue for a lane of a live worker, with its queues, free memory, user and
// exclusions. A full lane is treated as if its oldest claim had ended and released its memory and
// limits. A draining worker gets no jobs. It returns false for an unknown lane.
//
//go:noinline
func (m *Machine) OrderOfLane(worker string, lane uint32, n int) ([]OrderedJob, bool) {
	return m.impl.(*machine).OrderOfLane(worker, lane, n)
}

// QueueTurns lists up to limit users with pending jobs in a queue: first those who get the next
// claims of a lane that takes only this queue, in that order, then the others by their last turn,
// and last those at a limit. [Insight.OldestOf] fills in OldestWaitMs. It returns false for an
// unknown queue, and needs exclusive access.
//
//go:noinline
func (m *Machine) QueueTurns(queue string, limit int) (users []QueueUser, ok bool) {
	return m.impl.(*machine).QueueTurns(queue, limit)
}

// QueueTurnsLater is QueueTurns in two steps. It needs exclusive access. The function that it
// returns sorts the users who are not next. Call that once; it may run concurrently with Apply.
//
//go:noinline
func (m *Machine) QueueTurnsLater(queue string, limit int) (rest func() []QueueUser, ok bool) {
	return m.impl.(*machine).QueueTurnsLater(queue, limit)
}

// PastTurns returns up to n of the newest kept claims through a queue's line, oldest first.
//
//go:noinline
func (m *Machine) PastTurns(queue string, n int) (list []*logv1.DecisionRecord) {
	return m.impl.(*machine).PastTurns(queue, n)
}

// Shares lists the n users of a line with the largest actual shares, and counts all. A line in
// another mode has none.
//
//go:noinline
func (m *Machine) Shares(line string, n int) (list []UserShare, users int64) {
	return m.impl.(*machine).Shares(line, n)
}

// SharesLater is Shares in two steps. It only copies counts, and has the restrictions of Insight.
// The function that it returns does the rest, and may run concurrently with Apply.
//
//go:noinline
func (m *Machine) SharesLater(line string, n int) func() (list []UserShare, users int64) {
	return m.impl.(*machine).SharesLater(line, n)
}

// SharesAreSplit reports whether a queue's slot time counts in two lines: in its own for lanes that
// name it, and in "*" for the others.
//
//go:noinline
func (m *Machine) SharesAreSplit(queue string) bool { return m.impl.(*machine).SharesAreSplit(queue) }

// WeightUse tells whether a user's weight has an effect. It looks at every queue and limit.
//
//go:noinline
func (m *Machine) WeightUse(user string) WeightUse { return m.impl.(*machine).WeightUse(user) }

// Named limits.

// LimitStatuses lists all limits by name. Balances are as of nowMs, or of the machine's clock if
// that is later.
//
//go:noinline
func (m *Machine) LimitStatuses(nowMs int64) (list []LimitStatus) {
	return m.impl.(*machine).LimitStatuses(nowMs)
}

// LimitStatus returns one limit, as LimitStatuses does.
//
//go:noinline
func (m *Machine) LimitStatus(name string, nowMs int64) (LimitStatus, bool) {
	return m.impl.(*machine).LimitStatus(name, nowMs)
}

// LimitUsers lists the n users of a limit with the most pending jobs. It looks at each of its users
// once.
//
//go:noinline
func (m *Machine) LimitUsers(name string, n int) (list []LimitUser) {
	return m.impl.(*machine).LimitUsers(name, n)
}

// LimitStates lists at most n users or keys of a limit: closed ones first, then by pending jobs. A
// target restricts them to one user or key, and visible to some users; both may be nil.
//
//go:noinline
func (m *Machine) LimitStates(name string, target *logv1.LimitTarget, visible func(user string) bool, n int, nowMs int64) (list []LimitState) {
	return m.impl.(*machine).LimitStates(name, target, visible, n, nowMs)
}

// LimitOverrides lists at most n overrides of a limit by user and key, selected as in LimitStates.
//
//go:noinline
func (m *Machine) LimitOverrides(name string, target *logv1.LimitTarget, visible func(user string) bool, n int) (list []*logv1.OverrideRecord) {
	return m.impl.(*machine).LimitOverrides(name, target, visible, n)
}

// LimitsOfKey returns the limits that can apply to the jobs of a stored API key: those that it may
// name, and those of its queues.
//
//go:noinline
func (m *Machine) LimitsOfKey(k *logv1.ApiKey) map[string]bool {
	return m.impl.(*machine).LimitsOfKey(k)
}

// Workers and sessions.

// Workers lists up to limit live workers whose session numbers are above after.
//
//go:noinline
func (m *Machine) Workers(after SessionID, limit int) []WorkerView {
	return m.impl.(*machine).Workers(after, limit)
}

// BackedOff lists the workers that are backed off, by session.
//
//go:noinline
func (m *Machine) BackedOff() (list []WorkerView) { return m.impl.(*machine).BackedOff() }

// WorkerTotals sums up the live workers, in one pass over the sessions.
//
//go:noinline
func (m *Machine) WorkerTotals() (t WorkerTotals) { return m.impl.(*machine).WorkerTotals() }

// HasSessions reports whether a session is live, so that the lease clock must keep running.
//
//go:noinline
func (m *Machine) HasSessions() bool { return m.impl.(*machine).HasSessions() }

// SessionName returns the name of a live or recently ended session, and whether it is a worker's.
// The name is empty if the session is unknown.
//
//go:noinline
func (m *Machine) SessionName(id SessionID) (name string, worker bool) {
	return m.impl.(*machine).SessionName(id)
}

// SessionBy returns who opened a live session, in the form of Command.by.
//
//go:noinline
func (m *Machine) SessionBy(id SessionID) string { return m.impl.(*machine).SessionBy(id) }

// Schedules and coordinators.

// Schedule returns a schedule, and whether it exists.
//
//go:noinline
func (m *Machine) Schedule(name string) (ScheduleView, bool) {
	return m.impl.(*machine).Schedule(name)
}

// Schedules lists, by name, a page of the schedules with a prefix and a group, starting after a
// name. Empty arguments match all. next is the after of the following page. It reads every schedule
// with the prefix until the page is full.
//
//go:noinline
func (m *Machine) Schedules(prefix, group, after string, limit int) (list []ScheduleView, next string) {
	return m.impl.(*machine).Schedules(prefix, group, after, limit)
}

// OwnSchedules is Schedules for the templates whose user owned accepts. A nil owned accepts all.
//
//go:noinline
func (m *Machine) OwnSchedules(owned func(user string) bool, prefix, group, after string, limit int) (list []ScheduleView, next string) {
	return m.impl.(*machine).OwnSchedules(owned, prefix, group, after, limit)
}

// Ticks lists a schedule's ticks with numbers below before, or all if it is 0, newest first. next
// is the before of the following page, or 0 after the last.
//
//go:noinline
func (m *Machine) Ticks(name string, before uint64, limit int) (list []*logv1.TickRecord, next uint64, known bool) {
	return m.impl.(*machine).Ticks(name, before, limit)
}

// WaitingTicks lists up to limit waiting ticks of a schedule, oldest first.
//
//go:noinline
func (m *Machine) WaitingTicks(name string, limit int) []*logv1.WaitingTickRecord {
	return m.impl.(*machine).WaitingTicks(name, limit)
}

// DueSchedules lists up to limit schedules whose next fire time plus offset is not after nowMs, by
// that time and then by name.
//
//go:noinline
func (m *Machine) DueSchedules(nowMs int64, limit int) (list []ScheduleView) {
	return m.impl.(*machine).DueSchedules(nowMs, limit)
}

// NextFire returns the earliest fire time plus offset of the schedules that are not paused.
//
//go:noinline
func (m *Machine) NextFire() (atMs int64, ok bool) { return m.impl.(*machine).NextFire() }

// ScheduleCount returns the number of schedules, and how many of them are paused.
//
//go:noinline
func (m *Machine) ScheduleCount() (schedules, paused int) {
	return m.impl.(*machine).ScheduleCount()
}

// ScheduleSums is ScheduleCount with the totals of all schedules. It reads each schedule once.
//
//go:noinline
func (m *Machine) ScheduleSums() (totals *logv1.ScheduleTotals, schedules, paused int) {
	return m.impl.(*machine).ScheduleSums()
}

// Coordinators lists up to limit coordinators by name, starting after a name. next is the after of
// the following page, or empty after the last. A coordinator exists while an unfinished job or a
// schedule names it.
//
//go:noinline
func (m *Machine) Coordinators(after string, limit int) (list []CoordinatorView, next string) {
	return m.impl.(*machine).Coordinators(after, limit)
}

// Coordinator returns a coordinator with its waiting jobs in order and the names of its schedules,
// up to limit of each. ok is false if it does not exist.
//
//go:noinline
func (m *Machine) Coordinator(name string, limit int) (view CoordinatorView, line []JobID, members []string, ok bool) {
	return m.impl.(*machine).Coordinator(name, limit)
}

// API keys and the audit log.

// Auth returns whether callers need an API key. By default they need none. The mode is unspecified
// only until a new cluster reaches format version 7.
//
//go:noinline
func (m *Machine) Auth() logv1.Auth { return m.impl.(*machine).Auth() }

// CertificatesNeedKey returns the cluster setting certificates_need_key. It has an effect only
// while auth is on.
//
//go:noinline
func (m *Machine) CertificatesNeedKey() bool { return m.impl.(*machine).CertificatesNeedKey() }

// Key returns an API key, or nil. The key may have expired: see KeyEnded.
//
//go:noinline
func (m *Machine) Key(name string) *logv1.ApiKey { return m.impl.(*machine).Key(name) }

// KeyEnded reports whether a key expired by the machine's clock, or is nil.
//
//go:noinline
func (m *Machine) KeyEnded(k *logv1.ApiKey) bool { return m.impl.(*machine).KeyEnded(k) }

// KeyOf finds the API key that has a secret with this SHA-256. It returns nil if there is none, or
// if the key or the secret has expired.
//
//go:noinline
func (m *Machine) KeyOf(hash [32]byte) (*logv1.ApiKey, *logv1.Secret) {
	return m.impl.(*machine).KeyOf(hash)
}

// Keys visits the API keys in order, starting after a name, until visit returns false.
//
//go:noinline
func (m *Machine) Keys(after string, visit func(*logv1.ApiKey) bool) {
	m.impl.(*machine).Keys(after, visit)
}

// KeyUsage returns how much of each of its quotas an API key uses. It returns nil for an unknown
// key and for an operator's, to which no quota applies.
//
//go:noinline
func (m *Machine) KeyUsage(name string) *logv1.KeyQuota { return m.impl.(*machine).KeyUsage(name) }

// HeldBy lists the jobs whose live claims the workers of an API key hold.
//
//go:noinline
func (m *Machine) HeldBy(key string) (jobs []JobID) { return m.impl.(*machine).HeldBy(key) }

// Audit visits the audit records before a position in the log, newest first, until visit returns
// false. The position 0, 0 selects all.
//
//go:noinline
func (m *Machine) Audit(beforeIndex uint64, beforePlace uint32, visit func(*logv1.AuditRecord) bool) {
	m.impl.(*machine).Audit(beforeIndex, beforePlace, visit)
}

// The cluster and its capacity.

// ClusterID returns the cluster's random ID and the name that its operator gave it. Both are empty
// until a leader names the cluster, which needs format version 5, and then never change.
//
//go:noinline
func (m *Machine) ClusterID() (id, name string) { return m.impl.(*machine).ClusterID() }

// Settings returns the cluster settings. Those added after the first release are unset until they
// are changed.
//
//go:noinline
func (m *Machine) Settings() *logv1.Settings { return m.impl.(*machine).Settings() }

// Nodes lists the recorded nodes by ID.
//
//go:noinline
func (m *Machine) Nodes() []*logv1.SetNode { return m.impl.(*machine).Nodes() }

// Removed reports whether a node is among the last 1,024 that were removed.
//
//go:noinline
func (m *Machine) Removed(id string) bool { return m.impl.(*machine).Removed(id) }

// RemovedNodes lists the IDs of the last 1,024 removed nodes, oldest first.
//
//go:noinline
func (m *Machine) RemovedNodes() []string { return m.impl.(*machine).RemovedNodes() }

// Totals counts what the state holds.
//
//go:noinline
func (m *Machine) Totals() Totals { return m.impl.(*machine).Totals() }

// Evictions returns the evictions of all queues.
//
//go:noinline
func (m *Machine) Evictions() Evictions { return m.impl.(*machine).Evictions() }

// Capacities returns every cluster-wide bound, without holders.
//
//go:noinline
func (m *Machine) Capacities() (list []Capacity) { return m.impl.(*machine).Capacities() }

// Limits returns each cluster-wide bound and its use, without holders.
//
//go:noinline
func (m *Machine) Limits() []LimitUsage { return m.impl.(*machine).Limits() }

// Usage is [Insight.Usage] at the cost of one pass over the users, keys and sessions.
//
//go:noinline
func (m *Machine) Usage(top int) []LimitUsage { return m.impl.(*machine).Usage(top) }

// FullQuotas lists the quotas that limit enqueues and of which at least a percentage is used. It
// costs one pass over the queues, the API keys, and the users who have a quota.
//
//go:noinline
func (m *Machine) FullQuotas(percent int64) (list []QuotaUse) {
	return m.impl.(*machine).FullQuotas(percent)
}
